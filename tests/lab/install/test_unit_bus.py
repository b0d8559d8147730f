"""On a Debian host, the system bus tells the same about a service as systemctl does."""

import json
from pathlib import Path

from corolistener.effects.service import unit_bus
from lab.cluster import Cluster, Host, wait_for

NAMES = ("LoadState", "ActiveState", "SubState", "Result", "MainPID", "NRestarts")
UNIT = "1st-a_b@x"


def asked(host: Host, unit: str, before: str = "") -> dict[str, str] | None:
    code = f"import json, os; from unit_bus import *; {before}\nprint(json.dumps(properties({unit!r}, {NAMES})))"
    return json.loads(host.run(["env", "PYTHONPATH=/root", "python3", "-c", code]).stdout)


def test_the_bus_agrees_with_systemctl(rack: Cluster) -> None:
    (host,) = rack.add_hosts(1)
    host.put(Path(unit_bus.__file__), "/root")
    host.run(["systemctl", "start", "dbus"])
    assert asked(host, UNIT) == host.show(UNIT, *NAMES)
    host.run(["systemd-run", f"--unit={UNIT}.service", "sleep", "600"])
    assert asked(host, UNIT) == asked(host, f"{UNIT}.service") == host.show(UNIT, *NAMES)
    host.run(["systemctl", "kill", "--signal=KILL", UNIT])
    wait_for(lambda: host.show(UNIT, "ActiveState") == {"ActiveState": "failed"}, "the unit has failed")
    assert asked(host, UNIT) == host.show(UNIT, *NAMES)
    assert asked(host, "basic.target") is None

    restarted = f"ask = lambda: properties('x', {NAMES}); ask(); os.system('systemctl restart dbus'); assert ask() is None"
    wait_for(lambda: asked(host, UNIT, restarted) == host.show(UNIT, *NAMES), "the next call connects again")
    host.run(["systemctl", "kill", "--signal=STOP", "dbus"])
    assert asked(host, UNIT) is None
    host.run(["systemctl", "kill", "--signal=CONT", "dbus"])
    host.run(["systemctl", "stop", "dbus.socket", "dbus"])
    assert asked(host, UNIT) is None
