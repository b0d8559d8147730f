"""The common part of the connections to all five libraries: calls, dispatch, close."""

from __future__ import annotations

from _thread import allocate_lock  # the module `threading` is slow to import

from .errors import OK, BadHandle, InvalidParam, NameTooLong, TryAgain, check

TYPE_CHECKING = False  # importing typing takes 3 ms, more than this whole package; `corolistener -l` must be fast
if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType
    from typing import Any, Self, TypeVarTuple

    from ._cdata import FFI

    Arguments = TypeVarTuple("Arguments")

MOST_AT_ONCE = 64
"""The maximum number of callbacks in one dispatch(), so that a burst of messages cannot block the caller's other work."""


def _skip_waiting() -> None:
    """Let a request go without waiting."""


class Inbox:
    """Buffers the events that the callbacks of one handle have received, until dispatch() returns them."""

    __slots__ = ("failure", "values")

    def __init__(self) -> None:
        self.values: list[Any] = []
        self.failure: BaseException | None = None


class Library:
    """Wraps one C library: its fd_get, dispatch and finalize functions, and the event buffer of each open handle."""

    def __init__(
        self,
        ffi: FFI,
        fd_get: Callable[[int, Any], int],
        dispatch: Callable[[int, int], int],
        finalize: Callable[[int], int],
        one_nonblocking: int,
    ) -> None:
        self.ffi = ffi
        self.fd_get = fd_get
        self.dispatch = dispatch
        self.finalize = finalize
        self.one_nonblocking = one_nonblocking
        self.inboxes: dict[int, Inbox] = {}

    def failed(self, kind: type[BaseException], failure: BaseException, traceback: TracebackType) -> None:
        """Save a callback's exception until dispatch() has returned from C. Exceptions must not propagate through C frames.

        The event buffer is found through the callback's first argument, so every callback must name that argument `handle`.
        """
        self.inboxes[traceback.tb_frame.f_locals["handle"]].failure = failure


class Handle:
    """One connection to corosync, and a context manager.

    All calls except dispatch() wait for corosync's answer. If the corosync process is suspended, they wait without a timeout. A
    failed call raises the CsError subclass for its status code; TryAgain is not retried here. When corosync has ended, fileno()
    becomes readable and every call raises LibraryUnavailable. Then close the handle and open a new one. Events that were not
    dispatched are lost. After close() every call raises BadHandle.

    Several threads may call one handle: their calls run one after the other, because libqb does not lock its request queue. Two
    requests at the same time would overwrite each other in that queue, and corosync aborts when it reads the result (seen on
    3.1.7: "message_handler_req_lib_cpg_mcast: Assertion `result == 0' failed"). dispatch() reads another queue and does not
    wait for these calls. Only one thread may dispatch. dispatch() needs 1 MiB of C stack for a message: call it from the main
    thread, or from a thread with a stack that is large enough.
    """

    turns: Callable[[], Callable[[], None]] | None = None
    """Optional, for the whole process: is called for each new connection, and returns a function that runs before each request.

    While corosync synchronises a ring, it leaves the requests of older connections unread, and its loop spins. That function
    can wait for the end. It does not run for votequorum, which corosync keeps serving, nor for `Cpg.mcast`, which raises
    TryAgain.
    """

    def __init__(self, library: Library, handle: int) -> None:
        """Take over a `handle` that the C library has just opened."""
        self._library = library
        self._handle = handle
        turns = type(self).turns
        self.await_turn = _skip_waiting if turns is None else turns()
        self._calling = allocate_lock()
        self._inbox = library.inboxes[handle] = Inbox()
        fd = library.ffi.new("int *")
        try:
            self._call_checked(library.fd_get, fd)
        except BaseException:
            self.close()
            raise
        self._fd = fd[0]

    def fileno(self) -> int:
        """Return the file descriptor that is readable when dispatch() has work. The caller must not close this descriptor."""
        if not self._handle:
            raise BadHandle("fileno")
        return self._fd

    def close(self) -> None:
        """Close the connection. Never raises, even if the connection is already closed or corosync has ended."""
        handle, self._handle = self._handle, 0
        if handle:
            # the status is ignored: it only shows whether corosync was running
            self._call_under_lock(self._library.finalize, handle)
            del self._library.inboxes[handle]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _call_checked(self, function: Callable[[int, *Arguments], int], *arguments: *Arguments) -> None:
        """Call the C `function` with this handle. If the function returns an error status, raise the matching CsError."""
        if not self._handle:
            raise BadHandle(function.__name__)
        check(function.__name__, self._call_under_lock(function, self._handle, *arguments))

    def _call_under_lock(self, function: Callable[[*Arguments], int], *arguments: *Arguments) -> int:
        """Call the C `function` while no other thread makes a request on this connection. Returns its status."""
        self.await_turn()
        with self._calling:
            return function(*arguments)

    def _dispatch_events(self) -> list[Any]:
        """Run the pending callbacks, and return their events, oldest first. Runs at most MOST_AT_ONCE callbacks. Never blocks.

        If the connection breaks, the buffered events are returned first, and the next dispatch() raises the error. If a
        callback fails, its exception is raised at once, and the next dispatch() returns the buffered events.
        """
        library = self._library
        inbox = self._inbox
        if not self._handle:
            raise BadHandle(library.dispatch.__name__)
        status = OK
        for _ in range(MOST_AT_ONCE):
            status = library.dispatch(self._handle, library.one_nonblocking)
            if inbox.failure is not None:
                failure, inbox.failure = inbox.failure, None
                raise failure
            if status != OK:
                break
        values, inbox.values = inbox.values, []
        if not values and status != TryAgain.status:  # TryAgain: there is nothing to dispatch
            check(library.dispatch.__name__, status)
        return values


def text(raw: bytes) -> str:
    """Decode bytes from C to str. `encoded` converts them back without loss, even if they are not UTF-8."""
    return raw.decode("utf-8", "surrogateescape")


def encoded(name: str | bytes) -> bytes:
    """The inverse of `text`. Bytes are returned unchanged."""
    return name if isinstance(name, bytes) else name.encode("utf-8", "surrogateescape")


def c_string(call: str, name: str, most: int) -> bytes:
    """Encode `name` for a C function that copies it into a fixed buffer without checking its length.

    Raises NameTooLong if the name has more than `most` bytes, and InvalidParam if it contains a NUL.
    """
    raw = encoded(name)
    if len(raw) > most:
        raise NameTooLong(call)
    if b"\0" in raw:
        raise InvalidParam(call)
    return raw
