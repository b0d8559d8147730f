"""The README's way from fresh hosts to a VM that has failed over. The commands come from the page.

Hosts share this machine's kernel, so they have neither NFS nor softdog. A bind mount is the share, and an operator confirms
that the dead host is off. With `-s`, the test prints the session and its times.
"""

import time
from pathlib import Path

from lab import guest, manual
from lab.cluster import Cluster, Host, wait_for
from lab.install.test_install import count_members, invitation
from lab.install.test_install_vms import running_vms
from lab.machine import SHARED
from lab.packages import BUILD_LIMIT_S


def test_two_fresh_hosts_fail_a_vm_over(rack: Cluster, package: Path) -> None:
    install, _, _, init, join, copy, start, plan, watch, incident = manual.commands("README", "Protect a VM")
    first, second = hosts = rack.add_hosts(2, "readme")
    image, began = rack.storage.directory / "web.qcow2", time.monotonic()

    def typed(host: Host, command: str, given: str = "", code: int = 0) -> str:
        command = command.replace("n1", first.name).replace("192.0.2.1", first.address)
        done = host.run(["sh", "-c", f"cd /root && {command}"], input=given, check=False, timeout=BUILD_LIMIT_S)
        print(f"{host.name}# {command}\n{done.stdout}{done.stderr}[{time.monotonic() - began:.0f} s]")
        assert done.returncode == code, command
        return done.stdout

    for each in hosts:
        each.put(package, "/root")
        typed(each, install, "y\n")
        typed(each, f"mkdir -p /srv/vms && mount --bind {SHARED} /srv/vms")
    _, token = invitation(typed(first, init))
    assert "Failover: no" in typed(second, join, token)

    first.path("/root/web.qcow2").write_bytes(guest.image())  # raw in spite of its name, so that the counters can be read
    typed(first, copy)
    typed(first, start)
    wait_for(lambda: "web" in running_vms(second) and guest.counts(image).starts, "the VM runs and is managed", every=0.5)
    assert second.name in typed(first, plan, code=1)

    first.power_off()
    wait_for(lambda: count_members(second) == 1, "the host is lost")
    assert guest.counts(image).starts == 1
    typed(second, f"corolistener fence --confirm {first.name}")
    wait_for(lambda: "web" in running_vms(second) and guest.counts(image).starts == 2, "the VM runs again", every=0.5)
    assert second.name in typed(second, watch.removesuffix(" --watch"))
    assert f"runs on {second.name}" in typed(second, incident)
