"""A power switch for one computer of the rack, on the control network, and its fence agent."""

import contextlib
import threading

from lab.rack.computer import CONTROL

AGENT = f"""#!/bin/sh
[ "$1" != -o ] || exit 0
action=$(sed -n 's/^action=//p')
state=$(echo "$action" | busybox nc {CONTROL.prefix}.1 623)
case "$action $state" in "status off") exit 2 ;; *" on" | *" off") exit 0 ;; *) exit 1 ;; esac
"""
SWITCH = """
cd "${0%/*}"
read action
case $action in on | off) echo $action >wanted; timeout 15 sh -c "until grep -qx $action state; do sleep 0.1; done" ;; esac
cat state
"""


@contextlib.contextmanager
def switch(computer):
    """Let AGENT switch this computer."""
    directory = computer.directory
    for name, text in {"switch": SWITCH, "state": "on", "wanted": "on"}.items():
        (directory / name).write_text(text)
    over = threading.Event()

    def follow():
        while not over.wait(0.1):
            wanted = (directory / "wanted").read_text().strip()
            if wanted not in ("", (directory / "state").read_text()):
                (computer.power_up if wanted == "on" else computer.power_off)()
                (directory / "state").write_text(wanted)

    server = computer.lab.bridge.popen(["busybox", "nc", "-ll", "-p", "623", "-e", "/bin/sh", str(directory / "switch")])
    thread = threading.Thread(target=follow)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()
        server.kill()
        server.wait()
