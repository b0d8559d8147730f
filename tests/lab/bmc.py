"""BMCs for Debian's real fence_ipmilan: openipmi's ipmi_sim, which switches a lab node through the lab's power switch.

A BMC runs on a node that stays on, and listens only inside that node's network namespace.
"""

import shutil
from collections.abc import Sequence
from typing import Any

from lab.agents import PASSWORD, PROGRAM
from lab.node import Node
from lab.waiting import wait_for

AGENT, PLACE = "/usr/sbin/fence_ipmilan", "/etc/corolistener/bmc"
LAN = """\
name "bmc"
set_working_mc 0x20
startlan 1
  addr 127.0.0.1 {port}
  priv_limit admin
  allowed_auths_admin md5
  guid a123456789abcdefa123456789abcdef
endlan
chassis_control "{place}/chassis {port}"
user 2 true "admin" "{password}" admin 10 md5
"""
COMMANDS = "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n"
CHASSIS = """\
#!/bin/sh
cd {place}
case "$2 $3 $4" in
"get power "*) if [ -e "$1.on" ]; then echo power:1; else echo power:0; fi ;;
"set power 1") touch "$1.on"; {switch} -o on ;;
"set power 0") rm -f "$1.on"; ls ./*.on >/dev/null 2>&1 || {switch} -o off ;;
esac
"""


def cannot() -> str:
    """Return in one line why no BMC can run here; empty if one can."""
    missing = [name for name in (AGENT, "ipmi_sim", "ipmitool") if not shutil.which(name)]
    return f"not installed: {', '.join(missing)}" if missing else ""


def start(host: Node, fed: Node, ports: Sequence[int]) -> None:
    """Start one BMC on `host` for each power supply of `fed`. That node loses its power when all supplies are off."""
    place = host.path(PLACE)
    place.mkdir()
    (place / "commands").write_text(COMMANDS)
    (place / "chassis").write_text(CHASSIS.format(place=PLACE, switch=f"{PROGRAM} -n {fed.nodeid} -p {PASSWORD}"))
    (place / "chassis").chmod(0o755)
    for port in ports:
        (place / f"{port}.on").touch()
        (place / f"{port}.lan").write_text(LAN.format(port=port, place=PLACE, password=PASSWORD))
        host.start(f"bmc-{port}", ["ipmi_sim", "-n", "-c", f"{PLACE}/{port}.lan", "-f", f"{PLACE}/commands", "-s", PLACE])
    wait_for(lambda: all(f":{port} " in host.run(["ss", "-Hlun"]).stdout for port in ports), "the BMCs listen")


def is_on(host: Node, port: int) -> bool:
    """Return whether this power supply is on."""
    return host.path(f"{PLACE}/{port}.on").exists()


def agent(node: int, port: int, options: dict[str, Any] | None = None, **more: Any) -> dict[str, Any]:
    """Return the [[fencing.agent]] table for one BMC. With cipher 3, ipmitool does not spend 15 s on probing."""
    usual = {"ip": "127.0.0.1", "ipport": port, "username": "admin", "password": PASSWORD, "lanplus": True, "cipher": 3}
    return {"nodes": [node], "program": AGENT, "options": {**usual, "power_wait": 0, **(options or {})}, **more}
