"""In place of the daemon in a guest: gets and keeps the watchdog as the daemon does, and then hangs.

It imports little, because a test starts it once for each order of steps.
"""

import fcntl
import os
import signal
import struct

from corolistener.daemon.process.sdnotify import WATCHDOG, Notifier, open_watchdog_store, take_stored_descriptors

WDIOC_SETTIMEOUT = 0xC0045706
LONGER_THAN_THE_TEST_S = 2000


def arm():
    descriptor = os.open("/dev/watchdog", os.O_WRONLY)
    fcntl.ioctl(descriptor, WDIOC_SETTIMEOUT, struct.pack("i", LONGER_THAN_THE_TEST_S))
    return descriptor


if __name__ == "__main__":
    notifier = Notifier()
    store = open_watchdog_store(notifier, take_stored_descriptors((WATCHDOG,)), "/run/corolistener")
    if store.kept is None:
        store.keep_descriptor(arm())
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    notifier.send_ready()
    signal.pause()
