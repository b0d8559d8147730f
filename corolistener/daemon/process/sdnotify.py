"""systemd's notify protocol: readiness, status, watchdog, and the store of file descriptors that outlives the process.

This module does nothing if NOTIFY_SOCKET is not set. See sd_notify(3), sd_listen_fds(3), sd_pid_notify_with_fds(3).
"""

import array
import contextlib
import os
import select
import socket
from collections.abc import Collection, Mapping

from corolistener.daemon.process.holder import Holder
from corolistener.daemon.process.restart_job import is_started_by_old_systemd

WATCHDOG = "watchdog"
"""The name of the watchdog's descriptor in systemd's store."""
FIRST = 3
"""The first file descriptor that systemd passes to the process."""
ANSWER_S = 5.0
"""Seconds to wait until systemd confirms that it has read a message. A healthy systemd answers much sooner."""
DIGITS_MOST = 20


class Notifier:
    """Sends notifications to systemd through NOTIFY_SOCKET.

    `watchdog_s` is the interval in seconds for feeding systemd's watchdog, or None if that watchdog is disabled.
    """

    def __init__(self) -> None:
        path = os.environ.get("NOTIFY_SOCKET", "")
        self._socket: socket.socket | None = None
        self.watchdog_s: float | None = None
        self._status = ""
        if not path:
            return
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK)
        self._address = "\0" + path[1:] if path[0] == "@" else path
        asked = os.environ.get("WATCHDOG_USEC", "")
        if _is_number(asked) and os.environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid()):
            self.watchdog_s = int(asked) / 1_000_000 / 3

    def _send_best_effort(self, text: str) -> None:
        if self._socket is None:
            return
        try:
            self._socket.sendto(text.encode(), self._address)
        except OSError:
            pass  # the socket is full or gone: the next datagram may get through

    def send_ready(self) -> None:
        self._send_best_effort(f"READY=1\nMAINPID={os.getpid()}")

    def send_status(self, text: str) -> None:
        """Send the line for `systemctl status` if it has changed."""
        if text != self._status:
            self._status = text
            self._send_best_effort(f"STATUS={text}")

    def feed_watchdog(self) -> None:
        self._send_best_effort("WATCHDOG=1")

    def send_reloading(self) -> None:
        self._send_best_effort("RELOADING=1")

    def extend_stop_timeout(self, seconds: int) -> None:
        """Let a stop take this long from now. systemd ignores a shorter time than the unit has left."""
        self._send_best_effort(f"EXTEND_TIMEOUT_USEC={seconds * 1_000_000}")

    def send_stopping(self) -> None:
        self._send_best_effort("STOPPING=1")

    # systemd's file descriptor store. These methods wait for systemd: do not call them in the loop's thread.

    def store_descriptor(self, name: str, descriptor: int) -> bool:
        """Ask systemd to keep a file descriptor, under `name`, and to pass the descriptor to the unit's next process.

        Returns True once systemd has read the request. systemd keeps the descriptor only if the unit sets
        FileDescriptorStoreMax=. systemd does not report whether it has kept the descriptor. FDPOLL=0 stops systemd from
        dropping a descriptor that signals an error or hang-up.
        """
        return self._send_and_confirm(f"FDSTORE=1\nFDNAME={name}\nFDPOLL=0", (descriptor,))

    def remove_descriptor(self, name: str) -> bool:
        """Ask systemd to close the file descriptors stored under this name. Returns True once systemd has read the request."""
        return self._send_and_confirm(f"FDSTOREREMOVE=1\nFDNAME={name}", ())

    def _send_and_confirm(self, text: str, descriptors: tuple[int, ...]) -> bool:
        """Send a message and wait until systemd has read it. systemd confirms by closing the pipe that is sent with
        BARRIER=1."""
        if self._socket is None:
            return False
        reading, writing = os.pipe2(os.O_CLOEXEC)
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sending:
                sending.settimeout(ANSWER_S)  # block while systemd's queue is full, because this message must not be lost
                _send_with_descriptors(sending, self._address, text, descriptors)
                _send_with_descriptors(sending, self._address, "BARRIER=1", (writing,))
        except OSError:
            os.close(reading)
            return False
        finally:
            os.close(writing)
        ended = select.poll()
        ended.register(reading, 0)  # no event mask is needed: poll() always reports POLLHUP once all write ends are closed
        read = bool(ended.poll(ANSWER_S * 1000))
        os.close(reading)
        return read


class Store:
    """Keeps the watchdog's descriptor in the holder and in systemd's store. `kept` is the descriptor of the previous process.

    systemd's copy outlasts a kill of the holder. systemd 219 refuses that copy.
    """

    def __init__(self, notifier: Notifier, holder: Holder, inherited: int | None) -> None:
        self._notifier = notifier
        self._holder = holder
        self._in_systemd = inherited is not None
        self.kept = holder.fetch_descriptor() if inherited is None else inherited

    def keep_descriptor(self, descriptor: int) -> bool:
        """Keep the descriptor, unless it is kept already, and return True. Raises OSError."""
        self._holder.hold_descriptor(descriptor)
        if not self._in_systemd and not is_started_by_old_systemd():
            self._notifier.store_descriptor(WATCHDOG, descriptor)
            self._in_systemd = True
        return True

    def close_copies(self) -> None:
        """Close both copies."""
        if self._in_systemd:
            self._notifier.remove_descriptor(WATCHDOG)
            self._in_systemd = False
        self._holder.stop()


def open_watchdog_store(notifier: Notifier, kept: Mapping[str, int], run: str) -> Store:
    """Return the store for this run directory, and replace a copy that is missing. `kept`: the result of
    `take_stored_descriptors`."""
    store = Store(notifier, Holder(run), kept.get(WATCHDOG))
    if store.kept is not None:
        with contextlib.suppress(OSError):  # an armed watchdog must be fed in any case
            store.keep_descriptor(store.kept)
    return store


def _is_number(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= DIGITS_MOST


def _send_with_descriptors(sending: socket.socket, address: str, text: str, descriptors: tuple[int, ...]) -> None:
    rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", descriptors))] if descriptors else []
    sending.sendmsg([text.encode()], rights, 0, address)


def take_stored_descriptors(names: Collection[str]) -> dict[str, int]:
    """Return the file descriptors that systemd kept under these names. Call this once, before any program is started.

    This function closes duplicates and all other descriptors that systemd passed. Child processes inherit neither the
    descriptors nor the related environment variables, because a hook must not hold the watchdog's descriptor after the watchdog
    is disarmed.
    """
    found: dict[str, int] = {}
    listed = os.environ.pop("LISTEN_FDS", "")
    pid = os.environ.pop("LISTEN_PID", "")
    labels = os.environ.pop("LISTEN_FDNAMES", "").split(":")
    if pid != str(os.getpid()) or not _is_number(listed):
        return found
    for index in range(int(listed)):
        descriptor = FIRST + index
        name = labels[index] if index < len(labels) else ""
        try:
            os.set_inheritable(descriptor, False)
            if name in names and name not in found:
                found[name] = descriptor
            else:
                os.close(descriptor)
        except OSError:
            continue  # LISTEN_FDS includes this descriptor, but the descriptor is not open
    return found
