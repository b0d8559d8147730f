"""`init`: what it writes, what it refuses, and that a failure leaves the machine as it was."""

import argparse
import os
import pty
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any
from unittest.mock import create_autospec

import pytest

from corolistener.cli.setup import steps
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.coroconf.validate import problems
from corolistener.errors import RequestRefused
from corolistener.host import storage_probe, storage_routes, weak_watchdog
from corolistener.host.local_node import devices_with_address
from corolistener.settings import schema
from corolistener.wire.pull import PORT
from unit.cli.conftest import Type
from unit.cli.fresh import DISTRIBUTIONS, contents, own_address, prepare, status
from unit.daemon.serving import Told


@pytest.fixture(autouse=True)
def fresh(root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    prepare(root, monkeypatch)


async def token(verb: str, args: dict[str, Any], *_: object) -> dict[str, Any]:
    assert (verb, args) == ("join-token", {"adds": 16})
    return {"token": "abcd", "from": "10.0.0.1"}


def test_a_new_cluster_and_the_same_again(typed: Type, root: Path, daemon: Told) -> None:
    daemon.reply, daemon.answer = status(1, master=1), token
    got = typed("init", "--name", "VMmanager", "--address", own_address())
    assert (got.status, got.err) == (0, "")
    assert got.out.endswith(
        "On each other node, as root:\n  corolistener join 10.0.0.1\n"
        "It asks for this token, which up to 16 nodes may use within an hour: abcd\n"
    )
    document = parse((root / "corosync.conf").read_bytes())
    facts = read_facts(document)
    assert (facts.cluster_name, facts.expected_votes, facts.two_node) == ("VMmanager", 1, True)
    assert [(node.nodeid, node.addresses, node.prio) for node in facts.nodes] == [(1, (own_address(),), 100)]
    assert [each.text for each in problems(document) if each.severity.name != "INFO"] == []
    assert (root / "corosync.conf.0").read_bytes() == DISTRIBUTIONS
    key = root / "authkey"
    assert (len(key.read_bytes()), key.stat().st_mode & 0o777) == (256, 0o400)

    before = contents(root)
    again = typed("init")
    assert again.status == 0
    assert "in cluster VMmanager already: no file is changed" in again.out
    assert "  corolistener join 10.0.0.1\n" in again.out
    assert contents(root) == before


@pytest.mark.parametrize("killed_before", ["corosync.conf", "the units"])
def test_an_interrupted_set_up_is_finished(typed: Type, root: Path, daemon: Told, killed_before: str) -> None:
    daemon.reply, daemon.answer = status(1, master=1, cluster="vms"), token
    words = ("init", "--name", "vms", "--address", own_address(), "--vms", "test:///default", "--softdog")
    assert typed(*words).status == 0
    finished = contents(root)
    (hook,) = (path for path in (root / "libvirt").rglob("*") if path.is_file())
    hook.unlink()
    if killed_before == "corosync.conf":
        (root / "corosync.conf").write_bytes(DISTRIBUTIONS)
    (root / "setup.unfinished").touch()

    interrupted = contents(root)
    assert (typed(*words, "--dry-run").status, contents(root)) == (0, interrupted)
    again = typed(*words)
    assert (again.status, "no file is changed" in again.out) == (0, False)
    assert (hook.exists(), (root / "setup.unfinished").exists()) == (True, False)
    assert contents(root)["corosync.conf"] == finished["corosync.conf"]


@pytest.mark.parametrize("interrupted", [False, True])
def test_libvirt_finds_the_hook_of_an_interrupted_set_up(
    typed: Type, root: Path, daemon: Told, monkeypatch: pytest.MonkeyPatch, interrupted: bool
) -> None:
    """libvirt's TLS port is open already, so only the hook asks for a restart."""
    daemon.reply, daemon.answer = status(1, master=1, cluster="vms"), token
    assert typed("init", "--name", "vms", "--address", own_address(), "--vms", "test:///default").status == 0
    if interrupted:
        (root / "setup.unfinished").touch()
    units = create_autospec(steps.systemd)
    monkeypatch.setattr(steps, "systemd", units)
    monkeypatch.setattr(steps, "unpackaged_files", dict)
    steps.set_up_or_roll_back(argparse.Namespace(config=str(root / "corolistener.toml")), lambda: None, [], corosync=False)
    assert units.restart_running.called == interrupted


@pytest.mark.parametrize("modular", [False, True])
def test_the_daemon_that_runs_the_vms_is_restarted_once(
    typed: Type, root: Path, daemon: Told, monkeypatch: pytest.MonkeyPatch, modular: bool
) -> None:
    """Opening the TLS port restarts libvirtd, or else virtproxyd, which reads neither hooks nor qemu.conf."""
    daemon.reply, daemon.answer = status(1, master=1, cluster="vms"), token
    assert typed("init", "--name", "vms", "--address", own_address(), "--vms", "test:///default").status == 0
    (root / "setup.unfinished").touch()
    units = create_autospec(steps.systemd)
    monkeypatch.setattr(steps, "systemd", units)
    monkeypatch.setattr(steps, "unpackaged_files", dict)
    monkeypatch.setattr(steps.tls, "set_up_certificates", lambda *_: True)
    monkeypatch.setattr(steps.certificates, "tls_daemon_name", lambda: "virtproxyd" if modular else "libvirtd")
    steps.set_up_or_roll_back(argparse.Namespace(config=str(root / "corolistener.toml")), lambda: None, [], corosync=False)
    assert [call.args for call in units.restart_running.mock_calls] == ([("libvirtd", "virtqemud")] if modular else [])


def test_a_failed_set_up_restores_qemu_conf(typed: Type, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        assert own_address() in (root / "qemu.conf").read_text()
        raise RequestRefused("refused", "no certificates")

    (root / "qemu.conf").write_text("a = 1")
    (root / "corolistener.toml").write_text((root / "corolistener.toml").read_text() + '[vms]\nuri = "qemu:///system"\n')
    monkeypatch.setattr(steps.tls, "set_up_certificates", refuse)
    assert "no certificates" in typed("init", "--name", "vms", "--address", own_address()).err
    assert (root / "qemu.conf").read_text() == "a = 1"


def test_another_name_gets_harmless_advice(typed: Type, root: Path, daemon: Told) -> None:
    daemon.reply, daemon.answer = status(1, master=1), token
    assert typed("init", "--address", own_address()).status == 0
    got = typed("init", "--name", "other")
    assert (got.status, "without --name" in got.err, "--forget" in got.err) == (1, True, False)


def test_a_port_that_another_program_has(typed: Type, root: Path) -> None:
    before = contents(root)
    with socket.create_server((own_address(), PORT)):
        got = typed("init", "--name", "VMmanager", "--address", own_address())
    assert got.status == 1
    assert (
        f"TCP port {PORT} of {own_address()}, for corosync.conf, `join`, `leave` and the state of VMs: Address already in use"
        in got.err
    )
    assert contents(root) == before


def test_other_timers_are_not_applied_to_an_existing_cluster(typed: Type, daemon: Told) -> None:
    daemon.reply, daemon.answer = status(1, master=1), token
    assert typed("init", "--address", own_address(), "--timers", "tuned").status == 0
    assert typed("init", "--timers", "tuned").err == ""
    assert "--timers is not applied" in typed("init", "--timers", "normal").err


def test_a_dry_run_shows_everything_and_changes_nothing(typed: Type, root: Path) -> None:
    before = contents(root)
    got = typed("init", "--dry-run", "--name", "lab", "--address", own_address(), "--timers", "tuned")
    assert (got.status, got.err) == (0, "")
    for words in (f"write {root}/corosync.conf", "cluster lab", own_address(), "tuned timers", f"make the key {root}/authkey"):
        assert words in got.out
    assert contents(root) == before


@pytest.mark.long
def test_a_terminal_is_asked_for_what_is_not_given(root: Path) -> None:
    """An empty answer selects the default. With --yes, there are no prompts."""
    ours, theirs = pty.openpty()
    script = "import sys; from corolistener.cli import main; sys.exit(main(sys.argv[1:]))"
    words = [sys.executable, "-c", script, "--config", str(root / "corolistener.toml"), "init", "--dry-run"]
    os.write(ours, b"lab\n" + b"\n" * 7)
    with subprocess.Popen([*words, "--address", own_address()], stdin=theirs, stdout=theirs, stderr=theirs) as asked:
        assert asked.wait(60) == 0
    said = os.read(ours, 65536).decode()
    assert "Name of the cluster [cluster]: " in said
    assert "Cloud IP that follows the master, with its mask, e.g. 192.0.2.10/24 [none]: " in said
    assert "Ring address" not in said
    assert "cluster lab, this node at" in said
    with subprocess.Popen([*words, "--yes", "--address", own_address()], stdin=theirs, stdout=theirs, stderr=theirs) as asked:
        assert asked.wait(60) == 0
    assert "[cluster]" not in os.read(ours, 65536).decode()
    os.close(ours)
    os.close(theirs)


@pytest.mark.parametrize(("manager", "words", "unit"), [(False, [], True), (True, [], False), (True, ["--unit", "none"], True)])
def test_there_is_no_service_unless_vmmanager_is_installed(typed, root, manager, words, unit):
    file = root / "corolistener.toml"
    file.write_text(f'{file.read_text()}mgrctl = "{root}/mgrctl"\n')
    if manager:
        (root / "mgrctl").touch()
    got = typed("init", "--dry-run", "--address", own_address(), *words)
    assert (got.status, "unit none" in got.out) == (0, unit)


@pytest.mark.parametrize(
    ("virtual", "device", "answer", "offered", "used"),
    [
        (False, False, "y\n", True, True),
        (False, False, "\x04", True, False),
        (True, False, "y", False, False),
        (False, True, "y", False, False),
    ],
)
def test_softdog_is_offered_on_hardware_without_a_watchdog(
    typed, root, monkeypatch, keyboard, virtual, device, answer, offered, used
):
    file = root / "corolistener.toml"
    file.write_text(f'{file.read_text()}\n[fencing]\nwatchdog_device = "{root}/watchdog"\n')
    if device:
        (root / "watchdog").touch()
    monkeypatch.setattr(weak_watchdog, "virtual", lambda: virtual)
    monkeypatch.setattr("corolistener.cli.common.session.is_interactive", lambda: True)
    monkeypatch.setattr(steps, "prompt", lambda question: "")
    keyboard(answer)
    words = ("init", "--dry-run", "--address", own_address(), "--vms", "test:///default")
    said = typed(*words).out
    assert ("Proxmox uses softdog" in said, "watchdog_module softdog, weak_watchdogs true" in said) == (offered, used)
    assert "watchdog_module" not in typed(*words, "--yes").out
    assert "a VM can run twice" in typed(*words, "--yes", "--softdog").out


def test_a_failure_half_way_is_undone(typed: Type, root: Path) -> None:
    """`init` creates the key, and then fails to write corosync.conf because the directory does not exist."""
    file = root / "corolistener.toml"
    file.write_text(file.read_text().replace(f"{root}/corosync.conf", f"{root}/none/corosync.conf"))
    before = contents(root)
    got = typed("init", "--address", own_address())
    assert got.status == 1
    assert f"wrote {root}/authkey" in got.out
    assert "this machine is as it was before" in got.err
    assert f"{root}/none" in got.err
    assert contents(root) == before


def test_a_cluster_that_is_here_is_never_replaced(typed: Type, root: Path) -> None:
    text = DISTRIBUTIONS.replace(b"127.0.0.1", b"10.255.255.254").replace(b"debian", b"old")
    (root / "corosync.conf").write_bytes(text)
    got = typed("init", "--name", "new")
    assert got.status == 1
    assert "belongs to cluster 'old'" in got.err
    assert f"stop corosync and move {root}/corosync.conf away" in got.err
    (root / "corosync.conf").write_bytes(b"totem {\n")
    assert "correct it, or move it away" in typed("init").err


def test_a_cluster_without_corolistener_is_for_an_import(typed: Type, root: Path) -> None:
    """The machine has a corosync.conf but no shared key, so `init` suggests `import`."""
    (root / "corosync.conf").write_bytes(DISTRIBUTIONS.replace(b"127.0.0.1", own_address().encode()))
    got = typed("init")
    assert got.status == 1
    assert "`corolistener import` takes it over" in got.err


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (["--address", "10.255.255.254"], "which is not an address of this machine; its addresses are "),
        (["--address", "127.0.0.1"], "other nodes cannot reach"),
        (["--address", "localhost"], "other nodes cannot reach"),
        (["--address", "OWN", "--cloud-ip", "10.0.0.5"], "expected an address with its mask"),
        (["--address", "OWN", "--cloud-ip", "10.0.0.5/24", "--device", "none0"], "there is no device none0"),
        (["--address", "OWN", "--cloud-ip", "OWN/24", "--device", "lo"], "remove it from the network settings"),
        (["--address", "OWN", "--shared-storage", "/srv"], "--shared-storage needs --vms"),
        (["--address", "OWN", "--softdog"], "--softdog needs --vms"),
        (["--address", "OWN", "--unit", "../a"], "--unit: expected a systemd unit"),
        (["--address", "OWN", "--name", "two\nlines"], "cannot write"),
    ],
)
def test_what_would_hurt_is_refused(typed: Type, root: Path, words: list[str], why: str) -> None:
    before = contents(root)
    got = typed("init", *(word.replace("OWN", own_address()) if "OWN" in word else word for word in words))
    assert got.status in (1, 78)
    assert why in got.err
    assert got.err.count("\n") == 1
    assert contents(root) == before


def test_the_answers_become_the_shared_settings(tmp_path: Path) -> None:
    wanted = {
        ("cloud", "ip"): "192.0.2.10",
        ("cloud", "mask"): "24",
        ("cloud", "device"): "br7",
        ("service", "unit"): "web.service",
        ("vms", "uri"): "qemu:///system",
        ("vms", "shared_storage"): ["/srv/vms", "rbd"],
    }
    path = tmp_path / "new.toml"
    args = argparse.Namespace(config=str(path))
    steps.write_settings(args, steps.first_shared_settings(args, wanted))
    found = schema.load(str(path))
    assert (found.cloud.ip, found.cloud.mask, found.cloud.device) == ("192.0.2.10", "24", "br7")
    assert (found.service.unit, found.vms.uri) == ("web.service", "qemu:///system")
    assert found.vms.shared_storage == ("/srv/vms", "rbd")
    assert (found.shared.id.version, len(found.shared.keys)) == (1, len(wanted))
    assert path.read_bytes() == Path(schema.shipped_file_path("conf/corolistener.toml")).read_bytes()
    assert steps.first_shared_settings(args, {}) is None
    path.write_text('[cloud]\nip = "192.0.2.11"\n')
    with pytest.raises(RequestRefused, match=r"has another cloud\.ip, and is not overwritten"):
        steps.first_shared_settings(args, wanted)


@pytest.fixture
def machine(root: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give the machine two NFS shares, one from the ring's network and one from another, and an empty sysfs."""
    (root / "mounts").write_text(
        "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
        f"40 22 0:40 / /srv/near rw - nfs4 nas:/a rw,clientaddr=127.0.0.1,addr={own_address()}\n"
        f"41 22 0:41 / /srv/far rw shared:3 - nfs4 nas:/b rw,clientaddr={own_address()},addr=127.0.0.1\n"
        "42 22 0:42 / /srv/idle rw - autofs systemd-1 rw,direct\n"
    )
    (root / "near.xml").write_text("<pool type='dir'><target><path>/srv/near/images</path></target></pool>")
    (root / "far.xml").write_text("<pool type='rbd'><source><host name='127.0.0.1'/></source></pool>")
    monkeypatch.setattr(storage_probe, "MOUNTS", str(root / "mounts"))
    monkeypatch.setattr(storage_routes, "POOLS", root)
    monkeypatch.setattr(storage_routes, "CLASSES", root / "class")
    return root / "class"


@pytest.mark.parametrize(
    ("storage", "long"),
    [
        ("/srv/near/vms", True),
        ("/srv/far,/srv/near", True),
        ("pool:near", True),
        ("rbd", True),
        ("/srv/idle", True),
        ('["/srv/near/a, b"]', True),
        ("/srv/far", False),
        ("pool:far", False),
        ("/srv/local", False),
        ("/dev/vg0", False),
    ],
)
def test_the_watchdog_outlasts_a_switch_that_carries_the_storage(typed: Type, machine: Path, storage: str, long: bool) -> None:
    got = typed("init", "--address", own_address(), "--vms", "test:///default", "--shared-storage", storage, "--dry-run")
    assert (got.status, "watchdog_timeout_ms 120000" in got.out) == (0, long)


def test_block_devices_share_the_link_of_their_iscsi_target(machine: Path) -> None:
    (connection := machine / "iscsi_connection/connection1:0").mkdir(parents=True)
    (connection / "persistent_address").write_text("127.0.0.1\n")
    assert not storage_routes.shares_link_with_ring(["/dev/vg0"], own_address())
    (ring,) = devices_with_address(own_address())
    (machine / f"net/lo/lower_{ring}").mkdir(parents=True)  # as a VLAN on the ring's card
    assert storage_routes.shares_link_with_ring(["/dev/vg0"], own_address())


def test_init_states_what_the_watchdog_timeout_means(typed: Type, machine: Path) -> None:
    got = typed("init", "--address", own_address(), "--vms", "test:///default", "--shared-storage", "/srv/near", "--dry-run")
    assert "network of up to 120 s, and of network and storage together of up to 116.5 s\n" in got.out
    assert "the VMs of a dead node fail over after 126.9 s\n" in got.out


def test_a_unit_may_be_installed_later(typed):
    got = typed("init", "--dry-run", "--address", own_address(), "--unit", "no-such-unit")
    assert got.status == 0
    assert "unit no-such-unit" in got.out
    assert "this machine has no unit no-such-unit.service yet" in got.err


@pytest.mark.parametrize(("uri", "is_named"), [("qemu:///system", True), ("xen:///system", False)])
def test_only_a_qemu_host_plans_to_edit_qemu_conf(uri: str, is_named: bool) -> None:
    assert any("qemu.conf" in line for line in steps.start_plan_lines(uri)) == is_named
