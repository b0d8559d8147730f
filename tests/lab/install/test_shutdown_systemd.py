"""The shipped unit under a real systemd, pid 1 of a guest: a shutdown of the host leaves the VMs alone until the daemon has
ended, and a program that is missing is started again and again, but ever more seldom."""

import pytest

from lab import systemd_guest as guest
from lab.kernel_guest import PRESS

ONCE = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n"
SOCKET = "[Socket]\nListenStream=/run/%n\n"
ACTIVE = ("libvirtd", "virtlogd", "virtlockd", "systemd-machined", "corosync")
"""Services that run while the host is shut down."""
IDLE = ("virtqemud", "virtproxyd", "virtstoraged", "virtnetworkd", "virtsecretd", "virtnodedevd", "virtnwfilterd")
"""Services that libvirt's sockets start when they are needed."""

# In place of the daemon. When it is asked to stop, it shows what systemd does at this moment to all other units.
DAEMON = r"""
asked() {
    systemctl list-jobs --no-legend --plain | while read -r _ unit kind state; do echo "story: $unit $kind $state"; done
    read -r vm </run/vm
    read -r name <"/proc/$vm/comm" && echo "story: the VM's process: $name"
    exit
}
trap asked TERM
systemd-notify --ready --pid=$$
while :; do sleep 0.2; done
"""

# libvirt gives the scope of a VM these two dependencies (virSystemdCreateMachine, libvirt 9.0).
STORY = r"""
systemd-run --quiet --scope --unit='machine-qemu\x2d1\x2dweb.scope' --slice=machine.slice --property=After=libvirtd.service \
    --property=Before=virt-guest-shutdown.target sh -c 'echo $$ >/run/vm; exec sleep infinity' &
until [ -s /run/vm ] && systemctl --quiet is-active corolistener.service; do sleep 0.2; done
"""
MISSING = r"""
systemctl start --no-block missing.service
paused() { [ "$(cat /run/missing/starts)" -gt 6 ] && [ "$(systemctl show -P SubState missing.service)" = start-pre ]; }
until paused; do sleep 0.2; done
echo "story: the missing program waits"
systemctl restart --no-block missing.service
until [ "$(cat /run/missing/starts)" = 1 ]; do sleep 0.2; done
echo "story: restarted by hand, it does not wait"
"""
# The real logind handles the button. It listens only to devices that udev has tagged, and this guest has no udev.
BUTTON = f"""
mkdir -p /run/udev/data /run/udev/tags/power-switch
for event in /sys/class/input/event*; do
    read -r number <$event/dev
    printf 'I:1\\nG:power-switch\\nQ:power-switch\\nV:1\\n' >/run/udev/data/c$number
    : >/run/udev/tags/power-switch/c$number
done
systemctl start dbus.service && systemctl start systemd-logind.service
until busctl status org.freedesktop.systemd1 >/dev/null 2>&1; do sleep 0.2; done
echo {PRESS}
"""
LOGIND = {
    "dbus.socket": "[Socket]\nListenStream=/run/dbus/system_bus_socket\n",
    "dbus.service": "[Unit]\nRequires=dbus.socket\n[Service]\nExecStart=dbus-daemon --system --address=systemd:"
    " --nofork --nopidfile\n",
    "systemd-logind.service": "[Service]\nType=notify\nExecStart=/lib/systemd/systemd-logind\n",
}
USERS = "root:x:0:0::/:/bin/sh\nmessagebus:x:100:100::/:/bin/false"


def test_a_shutdown_waits_for_the_daemon_and_a_missing_program_for_its_turn() -> None:
    """All units that a VM needs wait for the daemon's end, whether libvirt's daemons run or only their sockets."""
    if reason := guest.cannot():
        pytest.skip(f"no guest with systemd here: {reason}")
    sockets = [f"{name}.socket" for name in ("libvirtd", *IDLE)]
    services = [f"{name}.service" for name in ACTIVE]
    units = {
        "story.target": f"[Unit]\nWants=corolistener.service story.service {' '.join([*services, *sockets])}\n",
        "story.service": f"[Service]\nExecStart=/bin/sh /etc/story\n{guest.CONSOLE}",
        "corolistener.service": guest.shipped("/bin/sh /etc/daemon") + f"[Service]\nWatchdogSec=0\n{guest.CONSOLE}",
        "missing.service": guest.shipped("/no/such/program").replace("=/run/corolistener", "=/run/missing"),
        "virt-guest-shutdown.target": "[Unit]\nDescription=Libvirt guests shutdown\n",
        **{f"{name}.service": ONCE for name in (*ACTIVE, *IDLE)},
        **dict.fromkeys(sockets, SOCKET),
        **LOGIND,
    }
    told = guest.boot(units, {"/etc/daemon": DAEMON, "/etc/story": STORY + MISSING + BUTTON, "/etc/passwd": USERS})
    assert told.lines[:2] == ["the missing program waits", "restarted by hand, it does not wait"], told.console
    waiting = [*services, *sockets, "virt-guest-shutdown.target", r"machine-qemu\x2d1\x2dweb.scope"]
    assert {f"{unit} stop waiting" for unit in waiting} - set(told.lines) == set(), told.console
    assert {"corolistener.service stop running", "the VM's process: sleep"} <= set(told.lines), told.console
    assert {"poweroff.target start waiting", "shutdown.target start waiting"} <= set(told.lines), told.console
    assert "Power down" in told.console, told.console
