"""Records what a real Xen answers, for the tests of the gate (tests/unit/effects/vm/drivers/test_xen.py). It takes minutes.

cd tests && ../.venv/bin/python -m lab.xen.record
"""

import json
import tempfile
from pathlib import Path

from lab.machine import CHECKOUT
from lab.xen import hosts

RECORDED = CHECKOUT / "tests/unit/effects/vm/drivers/xen.json"
PREPARE = r"""set -e
cat >/root/probe.py
printf '#!/bin/sh\n[ $2 != prepare ] || [ ! -e /run/refuse ]\n' >/etc/libvirt/hooks/libxl
chmod 755 /etc/libvirt/hooks/libxl
printf 'listen_tls = 0\nlisten_tcp = 1\nauth_tcp = "none"\n' >>/etc/libvirt/libvirtd.conf
libvirtd --daemon --listen
"""


def record(first: hosts.Host, second: hosts.Host) -> None:
    for host in (first, second):
        host.run(PREPARE, (hosts.HERE / "probe.py").read_bytes())
    second.run("python3 /root/probe.py target >/root/target.json &")
    found = json.loads(first.run("python3 /root/probe.py source"))
    arrival = second.run("timeout 120 sh -c 'until [ -s /root/target.json ]; do sleep 1; done'; cat /root/target.json")
    found["states"].update(json.loads(arrival)["states"])
    RECORDED.write_text(json.dumps(found, indent=1) + "\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="corolab-xen-") as place, hosts.pair(Path(place)) as both:
        record(*both)
