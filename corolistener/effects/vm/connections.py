"""Manages the connections to one libvirtd, and receives libvirt's events.

libvirt's calls block, so each runs in a thread (host/threads), on a connection that no other thread uses. libvirt 9.0
crashes the process if two calls are in flight on one connection to a libvirtd that hangs, or if a connection is closed during a
call. So one connection only receives events, and each other connection carries one call at a time. A shared connection would
gain little, because libvirtd handles only five concurrent calls per client.

libvirt's event loop delivers the events. The loop runs in one background thread for the whole process. This thread also sends
the keepalives that detect a hanging libvirtd. Callbacks in this thread only copy an event and pass it on.
"""

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import libvirt

from corolistener.host.threads import ThreadQueue, run_in_thread

KEEPALIVE_S = 1
KEEPALIVES = 4
"""Interval and number of keepalives. libvirtd is considered lost after KEEPALIVE_S * KEEPALIVES + 1 seconds of silence."""
LINES_WARM = 8
LINES_MOST = 32
"""Maximum size of the connection pool. libvirtd has only 20 workers for all clients, so more connections would not help."""
ROUTINE_MOST = 16
"""Maximum number of threads for labels, resumes and corrections. With slow calls and reads, they still leave connections for
suspensions."""
AGENTS_MOST = 3
"""The number of guest agents that are asked for one purpose at a time. libvirt waits without a limit for an agent that hangs.
Such a call keeps one of its workers, and a suspension must still find one, even if slow calls and reads hang too."""
ALONE = "TEST"
"""The type name of libvirt's test hypervisor. This hypervisor runs inside our process, and all threads share one connection."""
EVENTS = (
    *("METADATA_CHANGE", "DEVICE_ADDED", "DEVICE_REMOVED", "BLOCK_JOB_2", "TRAY_CHANGE"),
    *("JOB_COMPLETED", "MEMORY_DEVICE_SIZE_CHANGE", "REBOOT"),
)
"""The libvirt events after which a VM is read again. libvirt sends no event for a disk snapshot, or for a change that affects
only the definition (see files.py)."""

REFUSED_S = 1.0
"""At most one failed request of a disk is passed on within this time. A guest can cause thousands."""
AGENT_S = 1.0
"""The same for the connections of a guest's agent."""

T = TypeVar("T")
HOOK_FAILED = "Hook script execution failed"
HOOKS_LINE = ": corolistener: "
Domain = Any
Connection = Any


class Fault(Exception):
    """libvirt rejected a call or does not respond.

    str() returns libvirt's message on one line. `code` is libvirt's error code, or 0 if the error did not come from libvirt.
    """

    def __init__(self, why: str, code: int = 0) -> None:
        self.code = code
        super().__init__(why)


@dataclass(frozen=True, slots=True)
class Told:
    """An event from libvirt. `name` is the name of the VM, storage pool or network. `kind` has one of these values:

    - "lifecycle": the VM's state changed.
    - "changed": the VM's metadata, devices or disks changed.
    - "missing": the disk file `path` is missing.
    - "refused": a request to the disk with the alias `path` has failed. `detail` is what QEMU has done then.
    - "pool", "network": the state of a storage pool or of a network changed.
    - "closed": the connection was closed.

    `id` is libvirt's id of the instance that a lifecycle event is about.
    """

    kind: str
    name: str = ""
    event: int = 0
    detail: int = 0
    path: str = ""
    id: int = -1


Hear = Callable[[Told], None]
"""A callback for libvirt's events. It is called in libvirt's thread."""


def libvirt_error_message(error: Exception) -> str:
    """libvirt's error message on one line. Of a refusal by our hook, only the hook's own line."""
    text = (error.get_error_message() if isinstance(error, libvirt.libvirtError) else None) or str(error)
    if HOOK_FAILED in text and HOOKS_LINE in text:
        text = text.partition(HOOKS_LINE)[2]
    return " ".join(text.split()) or type(error).__name__


def libvirt_error_code(error: Exception) -> int:
    """Return libvirt's error code, or 0 if the error did not come from libvirt."""
    return int(error.get_error_code() or 0) if isinstance(error, libvirt.libvirtError) else 0


def wrap_errors_as_fault(work: Callable[[], T]) -> Callable[[], T]:
    """Wrap `work` so that it raises Fault instead of libvirtError.

    The traceback of a libvirtError holds references to domain objects. Releasing the last reference to a domain can close its
    connection, and closing can hang. So the traceback must not leave the worker thread.
    """

    def call_and_convert_error() -> T:
        try:
            return work()
        except libvirt.libvirtError as error:
            why = libvirt_error_message(error)
            number = libvirt_error_code(error)
        raise Fault(why, number)

    return call_and_convert_error


async def call_libvirt_with_timeout(limit_s: float, work: Callable[[], T]) -> T:
    """Run `work` in a thread and return its result.

    Raises Fault, or TimeoutError after `limit_s` (the thread keeps running).
    """
    async with asyncio.timeout(limit_s):  # wait_for is avoided because it may swallow a cancellation
        return await run_in_thread(wrap_errors_as_fault(work))


class Lines:
    """A pool of connections to `uri`. The pool is usable only while the connection for events is alive. All methods block.

    Calls that can be due for all VMs at once share threads: `urgent` for suspensions and stops, `routine` for the others.
    `urgent` has a thread for each connection, so a call waits there only if it would wait for a connection anyway. The threads
    belong to the pool, so that calls which hang on a lost pool take none from the next.
    """

    def __init__(self, uri: str, hear: Hear) -> None:
        self._uri = uri
        self._hear = hear
        self._changed = threading.Condition()
        self._idle: list[Connection] = []
        self._count = 0
        self._closed = False
        self._ear: Connection = None
        self._ends: list[Callable[[], object]] = []
        self.kind = ""
        self.urgent = ThreadQueue(LINES_MOST, urgent=True)
        self.routine = ThreadQueue(ROUTINE_MOST)

    def connect_for_events(self) -> None:
        """Open the connection that receives events. Raises libvirtError, Fault."""
        _start_event_loop_once()
        ear = libvirt.open(self._uri)
        with contextlib.suppress(libvirt.libvirtError):  # a hypervisor without a daemon supports no keepalives
            ear.setKeepAlive(KEEPALIVE_S, KEEPALIVES)
        self.kind = str(ear.getType())
        ends = register_event_callbacks(ear, self._hear)
        with self._changed:
            self._ear = ear
            self._ends = ends
            late = self._closed
        if late:
            self.close()
            raise Fault("closed")

    @contextlib.contextmanager
    def borrow_connection(self) -> Iterator[Connection]:
        """Borrow a connection from the pool for this thread's exclusive use. Raises libvirtError, Fault."""
        if self.kind == ALONE:
            yield self._ear
            return
        connection = self._acquire_connection()
        try:
            yield connection
        finally:
            self._release_connection(connection)

    @contextlib.contextmanager
    def open_fresh_connection(self) -> Iterator[Connection]:
        """Open a connection outside the pool, to ask about networks, secrets or pools. Raises libvirtError.

        virtqemud keeps its own connection to their daemons for each client, and never reopens it after their restart.
        """
        if self.kind == ALONE:
            yield self._ear
            return
        connection = libvirt.open(self._uri)
        try:
            yield connection
        finally:
            _close_quietly(connection)

    def prefill_pool(self) -> None:
        """Open connections in advance, so that connecting does not delay an urgent VM suspend. Raises libvirtError, Fault."""
        with contextlib.ExitStack() as stack:
            for _ in range(LINES_WARM):
                stack.enter_context(self.borrow_connection())

    def _acquire_connection(self) -> Connection:
        with self._changed:
            while True:
                if self._closed or self._ear is None:
                    raise Fault("the connection is closed")
                while self._idle:
                    connection = self._idle.pop()
                    if connection.isAlive():
                        return connection
                    self._count -= 1
                if self._count < LINES_MOST:
                    self._count += 1
                    break
                self._changed.wait()
        try:
            return libvirt.open(self._uri)
        except libvirt.libvirtError:
            with self._changed:
                self._count -= 1
                self._changed.notify()
            raise

    def _release_connection(self, connection: Connection) -> None:
        with self._changed:
            closed = self._closed
            if not closed:
                self._idle.append(connection)
                self._changed.notify()
        if closed:
            _close_quietly(connection)

    def close(self) -> None:
        """Close all connections. A connection in use is closed when its call returns. Blocks for as long as libvirtd hangs."""
        with self._changed:
            self._closed = True
            idle, self._idle = self._idle, []
            ear, self._ear = self._ear, None
            ends, self._ends = self._ends, []
            self._changed.notify_all()
        for each in ends:
            with contextlib.suppress(libvirt.libvirtError):
                each()
        for connection in (ear, *idle):
            if connection is not None:
                _close_quietly(connection)


def _close_quietly(connection: Connection) -> None:
    with contextlib.suppress(libvirt.libvirtError):
        connection.close()


def register_event_callbacks(connection: Connection, hear: Hear) -> list[Callable[[], object]]:
    """Register callbacks for libvirt's events, and return the functions that unregister the callbacks.

    The caller must run these functions, because a connection with registered callbacks never closes.
    """

    def on_lifecycle_event(_c: object, domain: Domain, event: int, detail: int, _o: object) -> None:
        hear(Told("lifecycle", domain.name(), event, detail, id=domain.ID()))

    def on_domain_changed(_c: object, domain: Domain, *_: object) -> None:
        hear(Told("changed", domain.name()))

    def on_disk_change(_c: object, domain: Domain, old: str | None, _new: object, _alias: object, why: int, _o: object) -> None:
        missing = why == libvirt.VIR_DOMAIN_EVENT_DISK_CHANGE_MISSING_ON_START
        hear(Told("missing" if missing else "changed", domain.name(), path=old or ""))

    passed: dict[tuple[str, str, int], float] = {}

    def on_io_error(_c: object, domain: Domain, _path: str, alias: str, action: int, _o: object) -> None:
        key = (domain.name(), alias, action)
        now = time.monotonic()
        if key not in passed or now >= passed[key] + REFUSED_S:
            passed[key] = now
            hear(Told("refused", domain.name(), detail=action, path=alias))

    connected: dict[str, float] = {}

    def on_agent_event(_c: object, domain: Domain, state: int, _reason: int, _o: object) -> None:
        name = domain.name()
        now = time.monotonic()
        is_due = name not in connected or now >= connected[name] + AGENT_S
        if state == libvirt.VIR_CONNECT_DOMAIN_EVENT_AGENT_LIFECYCLE_STATE_CONNECTED and is_due:
            connected[name] = now
            hear(Told("changed", name))

    def on_pool_event(_c: object, pool: Any, event: int, detail: int, _o: object) -> None:
        hear(Told("pool", pool.name(), event, detail))

    def on_network_event(_c: object, network: Any, event: int, detail: int, _o: object) -> None:
        hear(Told("network", network.name(), event, detail))

    def on_connection_closed(_c: object, reason: int, _o: object) -> None:
        hear(Told("closed", detail=reason))

    number = connection.domainEventRegisterAny(None, libvirt.VIR_DOMAIN_EVENT_ID_LIFECYCLE, on_lifecycle_event, None)
    ends: list[Callable[[], object]] = [partial(connection.domainEventDeregisterAny, number)]
    for name, call in (
        *((each, on_domain_changed) for each in EVENTS),
        ("DISK_CHANGE", on_disk_change),
        ("IO_ERROR", on_io_error),
        ("AGENT_LIFECYCLE", on_agent_event),
    ):
        with contextlib.suppress(libvirt.libvirtError):  # not every hypervisor supports every event
            kind = getattr(libvirt, f"VIR_DOMAIN_EVENT_ID_{name}")
            number = connection.domainEventRegisterAny(None, kind, call, None)
            ends.append(partial(connection.domainEventDeregisterAny, number))
    with contextlib.suppress(libvirt.libvirtError):
        number = connection.storagePoolEventRegisterAny(None, libvirt.VIR_STORAGE_POOL_EVENT_ID_LIFECYCLE, on_pool_event, None)
        ends.append(partial(connection.storagePoolEventDeregisterAny, number))
    with contextlib.suppress(libvirt.libvirtError):
        number = connection.networkEventRegisterAny(None, libvirt.VIR_NETWORK_EVENT_ID_LIFECYCLE, on_network_event, None)
        ends.append(partial(connection.networkEventDeregisterAny, number))
    with contextlib.suppress(libvirt.libvirtError):
        connection.registerCloseCallback(on_connection_closed, None)
        ends.append(connection.unregisterCloseCallback)
    return ends


_once = threading.Lock()
_turning: list[threading.Thread] = []


def _start_event_loop_once() -> None:
    """Start libvirt's event loop before the first connection. The loop is process-wide and cannot be stopped."""
    with _once:
        if _turning:
            return
        # Without an error handler, libvirt also prints every error to stderr.
        libvirt.registerErrorHandler(lambda _context, _error: None, None)
        libvirt.virEventRegisterDefaultImpl()
        thread = threading.Thread(target=_run_event_loop_forever, name="libvirt", daemon=True)
        _turning.append(thread)
        thread.start()


def _run_event_loop_forever() -> None:
    while True:
        # virEventRunDefaultImpl runs one iteration of the loop. An error affects only that iteration, so it is ignored.
        with contextlib.suppress(libvirt.libvirtError):
            libvirt.virEventRunDefaultImpl()


def forwarder_to_running_loop(hear: Callable[[Told], None]) -> Callable[[Told], None]:
    """Return a callback that forwards events from libvirt's thread to the running asyncio loop."""
    loop = asyncio.get_running_loop()

    def forward_event(news: Told) -> None:
        with contextlib.suppress(RuntimeError):  # the event loop is already closed
            loop.call_soon_threadsafe(hear, news)

    return forward_event
