"""Detects other machines that use the cloud IP while this node holds it.

Such a machine is detected when it announces the address, replies to a query for the address, or replies to our announcement. On
a quiet network nothing triggers a reply, so we send our own query every ten seconds. Each query costs one frame to the whole
segment and about 0.1 ms of CPU time (0.001 % of a core).
"""

import asyncio
from collections.abc import Callable

from corolistener.effects.addresses import frames
from corolistener.effects.addresses.frames import Ip, ethertype
from corolistener.effects.addresses.links import Link
from corolistener.effects.addresses.wire import Listener, Speaker

QUIET_S = 1.0
"""Seconds after a conflict during which the kernel drops further conflicting frames, so that a flood causes no load."""


class Watch:
    """Detects address conflicts. Does nothing until `start_watching` is called.

    - `device`: returns the current state of the network device.
    - `ours`: returns True if a MAC belongs to this machine.
    - `conflict`: is called with the MAC of another machine that uses the address, at most once per QUIET_S.
    """

    def __init__(
        self,
        speaker: Speaker,
        device: Callable[[], Link | None],
        ours: Callable[[bytes], bool],
        conflict: Callable[[str], None],
        ask_ms: int,
    ) -> None:
        self._speaker = speaker
        self._device = device
        self._ours = ours
        self._conflict = conflict
        self._ask_s = ask_ms / 1000
        self._listeners = {
            kind: Listener(kind, self._on_frame_received) for kind in (frames.ETHERTYPE_ARP, frames.ETHERTYPE_IPV6)
        }
        self._ip: Ip | None = None
        self._asking: asyncio.TimerHandle | None = None
        self._quiet: asyncio.TimerHandle | None = None

    def open(self) -> None:
        """Open the sockets. Raises OSError if the process lacks CAP_NET_RAW, which packet sockets require."""
        for listener in self._listeners.values():
            listener.open()

    def close(self) -> None:
        self.stop_watching()
        for listener in self._listeners.values():
            listener.close()

    def start_watching(self, ip: Ip) -> None:
        """Start watching for other machines that use `ip` on the current device."""
        self.stop_watching()
        self._ip = ip
        self._listen_for_conflicts()
        self._asking = asyncio.get_running_loop().call_later(self._ask_s, self._send_probe_and_reschedule)

    def stop_watching(self) -> None:
        """Stop watching for conflicts. This node no longer holds the address, so another machine may use the address."""
        for timer in (self._asking, self._quiet):
            if timer:
                timer.cancel()
        if self._ip:
            self._listeners[ethertype(self._ip)].reject_all_frames()
        self._ip = self._asking = self._quiet = None

    def _listen_for_conflicts(self) -> None:
        self._quiet = None
        if self._ip and (link := self._device()):
            self._listeners[ethertype(self._ip)].attach_filter(frames.conflict_filter(self._ip, link.index))

    def _send_probe_and_reschedule(self) -> None:
        loop = asyncio.get_running_loop()
        self._asking = loop.call_later(self._ask_s, self._send_probe_and_reschedule)
        link = self._device()
        if self._ip and link and link.mac:
            try:
                self._speaker.send_frame(frames.probe_frame(self._ip, link.mac), link.name)
            except OSError:
                pass  # the device is down, so no frame can be sent or received

    def _on_frame_received(self, frame: bytes) -> None:
        mac = frames.claimant_mac(frame)
        # A frame from one of our own MACs is not a conflict: Linux answers for a local address on all of its devices.
        if self._ip is None or self._ours(mac):
            return
        self._listeners[ethertype(self._ip)].reject_all_frames()
        self._quiet = asyncio.get_running_loop().call_later(QUIET_S, self._listen_for_conflicts)
        self._conflict(mac.hex(":"))
