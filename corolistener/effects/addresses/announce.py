"""Announces an IP address on the network three times, because some machines may miss the first frame."""

import asyncio
from collections.abc import Callable

from corolistener.effects.addresses.frames import Ip, announcement_frame
from corolistener.effects.addresses.links import Link
from corolistener.effects.addresses.wire import Speaker

AGAIN_MS = (100, 1000)
"""Delays in ms after which an announcement is repeated. A switch port or bridge may drop the first frame while it is still in
the learning state."""


class Announcer:
    """Sends one series of announcements at a time. `device` is called before each frame and returns the current device."""

    def __init__(self, speaker: Speaker, device: Callable[[], Link | None]) -> None:
        self._speaker, self._device = speaker, device
        self._timers: list[asyncio.TimerHandle] = []

    def start_announcing(self, ip: Ip) -> str:
        """Start a new series of announcements for `ip`, and cancel the previous series.

        Returns "" if the first frame was sent, otherwise the reason for the failure.
        """
        self.cancel()
        loop = asyncio.get_running_loop()
        self._timers = [loop.call_later(after / 1000, self._send_announcement, ip) for after in AGAIN_MS]
        return self._send_announcement(ip)

    def cancel(self) -> None:
        """Cancel the remaining announcements."""
        while self._timers:
            self._timers.pop().cancel()

    def _send_announcement(self, ip: Ip) -> str:
        link = self._device()
        if link is None or not link.mac:
            return "not an Ethernet device" if link else "the device is gone"
        try:
            self._speaker.send_frame(announcement_frame(ip, link.mac), link.name)
        except OSError as error:
            return error.strerror or str(error)
        return ""
