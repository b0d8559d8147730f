"""`init` and `join`: from fresh machines to a running cluster, with one command on each."""

import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from corolistener.cli.common.waiting import EX_NOT_YET
from lab.cluster import CLOUD_IP, Node, daemon_argv, wait_for
from lab.conftest import MakeCluster
from lab.machine import LIMIT_S, SHARED
from lab.stories import CONF, holds, master_is, noted, status

KEY, AUTHKEY, SETTINGS = "/etc/corolistener/key", "/etc/corosync/authkey", "/etc/corolistener/corolistener.toml"
INIT = ("init", "--yes", "--name", "lab", "--cloud-ip", f"{CLOUD_IP}/24", "--hook", "/etc/corolistener/service")
DISTRIBUTIONS = """totem {
	version: 2
	cluster_name: debian
	crypto_cipher: none
	crypto_hash: none
}
quorum {
	provider: corosync_votequorum
}
nodelist {
	node {
		name: node1
		nodeid: 1
		ring0_addr: 127.0.0.1
	}
}
"""
"""The file that Debian installs, without its comments."""


def fresh_machines(make_cluster: MakeCluster, nodes: int, hypervisor: bool = False) -> list[Node]:
    """Return machines after the installation of the packages, with the distribution's corosync.conf and no other file."""
    found = make_cluster(corosync=False, nodes=nodes, hypervisor=hypervisor, hook=False).nodes
    for node in found:
        node.corosync_conf = DISTRIBUTIONS
        for path in (KEY, SETTINGS):
            node.path(path).unlink()
    return found


@contextmanager
def typed(
    node: Node,
    *words: str,
    token: str = "",
    start: Callable[[Node], None] = Node.start_all,
    asks: str = "start corosync",
) -> Iterator["subprocess.Popen[str]"]:
    """Run a command on a machine without systemd, and start (or stop) the units when it asks for that."""
    said = Path(node.path("/tmp"), "said")
    with (
        said.open("w") as out,
        node.popen([daemon_argv()[0], *words], stdin=subprocess.PIPE, stdout=out, stderr=subprocess.STDOUT) as running,
    ):
        try:
            running.stdin.write(token + "\n")
            running.stdin.close()
            wait_for(lambda: asks in said.read_text() or running.poll() is not None, "it asks for a start")
            if running.poll() is None:
                start(node)
            yield running
        finally:
            if running.poll() is None:
                running.kill()


def output_at_end(node: Node, running: "subprocess.Popen[str]", code: int = 0) -> str:
    """Return what the command has said at its end."""
    wait_for(lambda: running.poll() is not None, "it has ended")
    said = node.path("/tmp/said").read_text()
    assert running.returncode == code, said
    return said


def found_cluster(node: Node) -> tuple[list[str], str]:
    """Run `init`. Return the words of the printed command for other nodes, and the token."""
    with typed(node, *INIT) as running:
        said = output_at_end(node, running)
    found = re.search(r"^On each other node, as root:\n  corolistener (join .+)\n.*: (\w+)$", said, re.MULTILINE)
    assert found, said
    return found[1].split(), found[2]


def test_three_fresh_machines(make_cluster: MakeCluster) -> None:
    """One command on each. The second and the third join at the same time, with the same token."""
    n1, n2, n3 = fresh_machines(make_cluster, 3)
    words, token = found_cluster(n1)
    assert words == ["join", n1.address]
    with typed(n2, *words, token=token) as second, typed(n3, *words, token=token) as third:
        for node, running in ((n2, second), (n3, third)):
            assert "is a member of cluster lab with equal settings" in output_at_end(node, running)
    master_is(n1.cluster, n1)
    for node in (n1, n2, n3):
        seen = status(node)
        assert [each["member"] for each in seen["nodes"]] == [True] * 3
        assert [each["id"] for each in seen["nodes"]] == [1, 2, 3]
        assert seen["differences"] == []
        assert node.path(AUTHKEY).read_bytes() == n1.path(AUTHKEY).read_bytes()
        assert node.path(SETTINGS).read_bytes() == n1.path(SETTINGS).read_bytes()
        assert node.path(f"{CONF}.0").read_text() == DISTRIBUTIONS
        assert "cipher: aes256" in node.corosync_conf

    other_ip = CLOUD_IP.rpartition(".")[0] + ".101"
    changed = n2.cli("settings", "set", f"cloud.ip={other_ip}")  # init has set this key
    assert (changed.stdout, changed.stderr) == ("version 2 of the shared settings is in force on 3 of 3 nodes\n", "")
    wait_for(lambda: holds(n1, other_ip)[0] and not holds(n1)[0], "the master has only the new address")
    shared = n3.path("/etc/corolistener/corolistener.shared.toml")
    shared.write_text(shared.read_text().replace(other_ip, CLOUD_IP))
    n3.send("daemon", signal.SIGHUP)
    wait_for(lambda: shared.with_suffix(".toml.edited").exists() and other_ip in shared.read_text(), "the edit is undone")

    again = n2.run([daemon_argv()[0], *words], input="")
    assert "no file is changed" in again.stdout
    again = n1.run([daemon_argv()[0], "init", "--yes"])
    assert "no file is changed" in again.stdout
    assert "corolistener join" in again.stdout


def test_a_cluster_for_vms_alone(make_cluster: MakeCluster) -> None:
    """Each command that the verdict names is typed. No node has a watchdog, so the last verdict stays no."""

    def start(node: Node) -> None:  # libvirtd runs already
        node.start_corosync()
        node.start_daemon()

    def restart(node: Node) -> None:
        node.stop_daemon()
        node.start_daemon()

    n1, n2 = fresh_machines(make_cluster, 2, hypervisor=True)
    with typed(n1, "init", "--yes", start=start) as running:
        said = output_at_end(n1, running)
    missing = re.search(
        r"^Failover: no, because the cluster manages no VMs.\nMissing: `corolistener (.+)`$", said, re.MULTILINE
    )
    assert missing, said
    words = missing[1].replace("DIRECTORY", SHARED).replace("qemu:///system", "test:///default").split()
    with typed(n1, *words, start=restart, asks="restart corolistener") as running:
        said = output_at_end(n1, running)
    assert "Failover: no, because nothing could prove that a dead node is off: no watchdog is used.\n" in said
    with typed(n2, "join", n1.address, token=said.split()[-1], start=start) as running:
        assert "Failover: no, if any node were lost, the failover would wait for an operator" in output_at_end(n2, running)

    n1.power_off()
    wait_for(lambda: status(n2)["acting"], "the other node is master")
    seen = status(n2)
    assert (seen["phase"], seen["waits_for"], seen["service"], seen["address"]) == ("settled", [], {"state": "none"}, None)
    assert "service" not in " ".join(each["text"] for each in seen["problems"])
    assert not [
        line
        for node in (n1, n2)
        for code in ("effect-failed", "service-started", "service-waits")
        for line in noted(node, code)
    ]


def on_terminal(node: Node, keys: str, *words: str) -> tuple[int, str]:
    """Run a command on a terminal on which these keys are typed. Return its exit status and its stderr."""
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", 0) as typing, open(terminal, "r+b", 0) as tty:
        typing.write(keys.encode())
        command = node.popen([daemon_argv()[0], *words], stdin=tty, stdout=tty, stderr=subprocess.PIPE)
        said = command.communicate(timeout=LIMIT_S)[1]
    return command.returncode, said


def test_init_asks_on_a_terminal(make_cluster: MakeCluster) -> None:
    (node,) = fresh_machines(make_cluster, 1)
    answers, ctrl_d = f"asked\n\nnone\n{CLOUD_IP}/24\n\nsystemd-timedated.service\ntuned\n", "\x04"
    for keys in (ctrl_d, answers + ctrl_d):
        code, said = on_terminal(node, keys, "init")
        assert (code, "nothing was changed; --yes" in said) == (1, True)
    assert on_terminal(node, answers + "n\n", "init")[0] == 1
    assert (node.corosync_conf, node.path(SETTINGS).exists()) == (DISTRIBUTIONS, False)

    code, said = on_terminal(node, answers + "\n", "init", "--timeout", "0")
    assert code == EX_NOT_YET, said
    assert all(each in node.corosync_conf for each in ("cluster_name: asked", f"ring0_addr: {node.address}", "token: 250"))
    assert all(
        each in node.cli("settings", "show").stdout for each in (f'ip = "{CLOUD_IP}"', 'unit = "systemd-timedated.service"')
    )


def test_the_ring_follows_the_default_route_and_a_dry_run_refuses_what_would_fail(make_cluster):
    (node,) = fresh_machines(make_cluster, 1, hypervisor=True)
    node.ip("link set vmbr0 down", "link set vmbr0 name eno1", "link set eno1 up")
    node.ip("link add virbr0 up type bridge", "address add 10.0.122.1/24 dev virbr0")
    init = ("init", "--yes", "--vms", "qemu:///system", "--shared-storage", SHARED)
    assert f"this node at {node.address}," in node.cli(*init, "--dry-run").stdout
    node.ip("link add side up type bridge", "address add 10.0.1.1/24 dev side", "route add default dev eno1")
    assert f"this node at {node.address}," in node.cli(*init, "--dry-run").stdout

    node.run(["install", "-D", "/bin/true", "/etc/libvirt/hooks/qemu.d/corolistener"])
    for words in (init, ("init", "--yes", "--vms", "no uri")):
        dry, real = (node.cli(*words, *more, check=False) for more in (["--dry-run"], []))
        assert real.returncode
        assert (dry.returncode, dry.stderr) == (real.returncode, real.stderr)


def test_a_second_init_names_what_it_does_not_apply_and_fails_without_an_answer(make_cluster):
    (node,) = fresh_machines(make_cluster, 1, hypervisor=True)
    node.hypervisor.stop()
    found_cluster(node)
    assert node.cli(*INIT, "--address", node.address, "--timers", "normal", "--dry-run").stderr == ""
    for option in ("--cloud-ip=none", "--device=eth9", "--unit=other", "--hook=/bin/true", "--timers=tuned", "--force"):
        assert f"{option.partition('=')[0]} is not " in node.cli("init", option, "--dry-run").stderr

    code, said = on_terminal(node, "\x04", "init", "--vms", "qemu:///system", "--shared-storage", SHARED)
    assert code == 1, said
    assert "--yes" in said
    assert "qemu:///system" not in node.cli("settings", "show").stdout
