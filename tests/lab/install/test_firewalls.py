"""One host with ufw and one with firewalld, opened by the commands of install.md."""

from lab import manual
from lab.cluster import wait_for
from lab.install.test_install import count_members, init_and_join, install
from lab.install.test_install_vms import migrate, start_vm

PROBE = "import socket, sys; socket.create_connection((sys.argv[1], sys.argv[2]), 2)"
DAEMON = 5406
LAST_MIRROR = 7599


def passes(client, server, port):
    """Return whether the firewall lets a connection through to a port on which nothing listens."""
    done = client.run(["python3", "-c", PROBE, server.address, str(port)], check=False)
    return "ConnectionRefusedError" in done.stderr


def test_a_cluster_forms_and_migrates_behind_firewalls(rack, package):
    with_ufw, with_firewalld = hosts = rack.add_hosts(2, "firewalls")
    directions = (hosts, hosts[::-1])
    with_firewalld.run(["systemctl", "start", "firewalld"])
    with_ufw.run(["systemctl", "disable", "--now", "firewalld"])
    with_ufw.run(["ufw", "--force", "enable"])
    for each in hosts:
        install(each, package)
    assert not any(passes(client, server, DAEMON) for client, server in directions)

    network = with_ufw.address.rpartition(".")[0]
    about_ports, _ = manual.section("install", "Firewalls").split("### Firewalls and bridges")
    for step in manual.steps_in(about_ports):
        host = with_ufw if step.command.startswith("ufw") else with_firewalld
        host.run(["sh", "-c", step.command.replace("192.0.2", network)])
    for client, server in directions:
        assert passes(client, server, LAST_MIRROR)
        assert not passes(client, server, LAST_MIRROR + 1)

    init_and_join(hosts, vms=True)
    wait_for(lambda: count_members(with_ufw) == 2, "both hosts are members", every=0.5)
    with rack.vm_witness() as witness:
        start_vm(rack, with_ufw, "web")
        migrate("web", with_firewalld, witness)
        with_firewalld.run(["firewall-cmd", "--reload"])
        migrate("web", with_ufw, witness)
        assert witness.starts("web") == 1
    witness.assert_never_twice()
