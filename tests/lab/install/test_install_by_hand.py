"""install.md#by-hand on three Debian hosts. The commands come from the page; the test writes only the files it names."""

import re
from pathlib import Path

from lab import manual
from lab.cluster import Cluster, Host, wait_for
from lab.host import INDEX
from lab.install.test_install import (
    CLOUD_IP,
    CONF,
    EXAMPLES,
    SERVICE,
    UNSAFE,
    assert_check_passes,
    count_members,
    install,
    with_values,
)
from lab.install.test_install_vms import AUTHKEY, admits, migrate, start_vm
from lab.machine import SHARED
from lab.packages import BUILD_LIMIT_S

FROM_SOURCE = "docs/examples/install-from-source.sh"


def steps() -> list[list[str]]:
    """Return the commands of each numbered step."""
    _, *numbered = re.split(r"(?m)^\d\. ", manual.section("install", "By hand"))
    return [re.findall(r"(?m)^ {7}(\S.*)", each) for each in numbered]


def play(host: Host, commands: list[str]) -> str:
    """Type commands in /root, and return their output."""
    return host.run(["sh", "-exc", "\n".join(["cd /root", *commands])], env=INDEX, timeout=BUILD_LIMIT_S).stdout


def write_files(hosts: list[Host], examples: Path) -> None:
    """Write corosync.conf and the settings, from their examples."""
    nodes = iter(f"ring0_addr: {each.address}\n\t\tname: {each.name}" for each in hosts)
    conf = re.sub(r"ring0_addr: .*\n\t\tname: .*", lambda _: next(nodes), (examples / "corosync.conf.example").read_text())
    values = {"ip": CLOUD_IP, "mask": "24", "unit": "manager.service", "uri": "qemu:///system", "shared_storage": [SHARED]}
    settings = with_values((examples / "corolistener.toml").read_text(), **values, **UNSAFE)
    for each in hosts:
        each.path(CONF).write_text(conf)
        each.path("/etc/corolistener/corolistener.toml").write_text(settings)


def test_the_page_makes_a_cluster_that_migrates_a_vm(rack: Cluster, package: Path) -> None:
    """The first host is installed from a checkout, the others from the package. A host that leaves shuts the others out."""
    installation, files, key, for_vms, start, (check, *look) = steps()
    hosts = [*rack.add_hosts(1, "source"), *rack.add_hosts(2, "vms")]
    first, *others = hosts
    first.check_out()
    first.path("/etc/systemd/system/manager.service").write_text(SERVICE)
    assert installation == []
    play(first, [f"sh {FROM_SOURCE}"])
    for each in others:
        install(each, package)

    assert files == []
    write_files(hosts, others[0].path(EXAMPLES))
    play(first, key)
    for each in others:
        each.put(first.path(AUTHKEY), "/etc/corosync")
    for commands in (for_vms, start):
        for each in hosts:
            play(each, commands)

    wait_for(lambda: all(count_members(each) == 3 for each in hosts), "all are members", every=0.5)
    wait_for(lambda: sum(each.holds(CLOUD_IP) for each in hosts) == 1, "one is master")
    for each in hosts:
        assert_check_passes(each, check)
        assert play(each, look).count("joined") == 3
    with rack.vm_witness() as witness:
        start_vm(rack, first, "web")
        migrate("web", others[0], witness)
    witness.assert_never_twice()

    last = others[-1]
    assert admits(last, first)
    play(last, ["corolistener leave --remove --forget --yes"])
    assert not admits(last, first)
    assert not list(last.path("/etc/pki").rglob("*.pem"))
    play(last, ["systemctl restart libvirtd", "virsh list"])
