"""Each command asks the rules that protect VMs and data, and stops before any change. The rules have tests of their own."""

import argparse
from types import SimpleNamespace

import pytest

from corolistener.cli.checks import mirror_host
from corolistener.cli.setup import import_, obstacles, originals, qdevice_client, qnetd, terms
from corolistener.errors import RequestRefused
from corolistener.host import lvm_filter, sleep, storage_probe, volume_groups
from corolistener.wire.pull import Terms
from unit.cli.fresh import DISTRIBUTIONS, contents, own_address, prepare, status
from unit.cli.setup import test_former_cluster, test_leave

VMS = ("--vms", "test:///default")
ONLY_COPY = {"name": "web", "stage": "ready", "sole": 3, "copies": [{"node": 3}, {"node": 2}]}


@pytest.fixture(autouse=True)
def machine(root, monkeypatch):
    """A fresh machine that could hold mirrors, and reaches a qnetd."""
    prepare(root, monkeypatch)
    for connect in ("socket.create_connection", "corolistener.effects.peer.pull._resolve_and_connect"):
        monkeypatch.setattr(connect, lambda *_, **__: pytest.fail("no refusal came before the connection"))
    monkeypatch.setattr(mirror_host, "unmet_requirements", lambda *_: iter(()))
    monkeypatch.setattr(mirror_host, "why_group_not_own", lambda *_: "")
    monkeypatch.setattr(qdevice_client, "why_unusable", lambda *_: "")
    monkeypatch.setattr(qnetd, "objection_to_new_cluster", lambda *_: "")
    monkeypatch.setattr(lvm_filter, "CONF", root / "lvmlocal.conf")
    monkeypatch.setattr(lvm_filter, "can_add", lambda: False)
    monkeypatch.setattr("corolistener.cli.common.libvirt_defaults.QEMU_CONF", str(root / "qemu.conf"))
    add_settings(root, "[paths]", f'state = "{root}/state"')


@pytest.fixture
def refused(typed, root):
    """Type a command that must fail and change no file. Return its complaint."""

    def run(*words):
        before = contents(root)
        got = typed(*words)
        assert (got.status, contents(root)) == (1, before), got
        return got.err

    return run


def add_settings(root, table, line):
    path = root / "corolistener.toml"
    text = path.read_text()
    path.write_text(text.replace(table, f"{table}\n{line}") if table in text else f"{text}{table}\n{line}\n")


def make_member(root, *others, address=None):
    """Give this machine the files of a cluster in which it is node 3."""
    addresses = enumerate((address or own_address(), *others), 3)
    nodes = "".join(f"node {{\nnodeid: {node}\nring0_addr: {each}\n}}\n" for node, each in addresses)
    (root / "corosync.conf").write_text(f"totem {{\nversion: 2\ncluster_name: vms\n}}\nnodelist {{\n{nodes}}}\n")
    (root / "key").touch(0o600)
    (root / "key").write_bytes(b"k" * 256)


def add_mirror_settings(root):
    for line in ('uri = "test:///default"', 'shared_storage = ["/dev/mirror"]', "mirrors = true", 'mirror_group = "vg0"'):
        add_settings(root, "[vms]", line)


def init(*more):
    return "init", "--dry-run", "--address", own_address(), *more


# init


@pytest.mark.parametrize(
    ("module", "rule", "answer", "options"),
    [
        (qnetd, "objection_to_new_cluster", "objection", ("--qdevice", "192.0.2.9")),
        (qdevice_client, "why_unusable", "objection", ("--qdevice", "192.0.2.9")),
        (mirror_host, "why_group_not_own", "objection", (*VMS, "--mirror", "vg0")),
        (mirror_host, "unmet_requirements", ["objection"], (*VMS, "--mirror", "vg0")),
    ],
    ids=["a namesake at qnetd", "no client of qnetd", "a shared volume group", "no DRBD"],
)
def test_init_obeys_an_objection(typed, refused, monkeypatch, module, rule, answer, options):
    assert typed(*init(*options)).status == 0
    monkeypatch.setattr(module, rule, lambda *_: answer)
    assert "objection" in refused(*init(*options))


def test_init_leaves_a_foreign_hook_alone(refused, root):
    hook = root / "libvirt/hooks/qemu.d/corolistener"
    hook.parent.mkdir(parents=True)
    hook.write_text("#!/bin/sh\n")
    assert "was not created by corolistener" in refused(*init("--vms", "qemu:///system"))


def test_init_refuses_a_share_that_qemu_cannot_enter(root, monkeypatch):
    monkeypatch.setattr(obstacles, "_find_qemu_user", lambda: SimpleNamespace(pw_name="root", pw_uid=0, pw_gid=0))
    monkeypatch.setattr(storage_probe, "mount_of", lambda _: SimpleNamespace(remote=True))
    monkeypatch.setattr("corolistener.host.share_files.act_as_user", lambda *_: monkeypatch.context())
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr("os.access", lambda *_, **__: False)
    with pytest.raises(RequestRefused, match="root is squashed"):
        obstacles.refuse_for_vms("qemu:///system", [str(root)])


def test_a_second_init_adds_no_share_of_a_cluster_that_lists_this_host(refused, root, monkeypatch, tmp_path_factory):
    share = tmp_path_factory.mktemp("share")
    test_former_cluster.cluster_on(share, monkeypatch, [("peer", "198.51.100.2"), ("before", own_address())], beating=[1])
    make_member(root)
    assert "corolistener leave --forget" in refused(*init(*VMS, "--shared-storage", str(share)))


def test_a_second_init_enables_no_vms_beside_other_nodes(typed, root):
    make_member(root, "198.51.100.2")
    got = typed(*init(*VMS))
    assert ("is not applied" in got.err, "no file is changed" in got.out) == (True, True)


def test_a_second_init_changes_neither_the_volume_group_nor_the_disk(refused, root):
    make_member(root, "198.51.100.2")
    assert "`corolistener disk format /dev/null`" in refused(*init("--disk", "/dev/null"))
    add_settings(root, "[vms]", 'uri = "test:///default"\nshared_storage = ["/dev/mirror"]')
    assert "uses as a volume group" in refused(*init("--mirror", "vg0"))
    add_settings(root, "[vms]", 'mirror_group = "vg0"')
    assert "keeps its mirrors in vg0" in refused(*init("--mirror", "vg1"))


def test_init_forces_nothing_without_a_named_disk(refused):
    assert "--force needs --disk" in refused(*init("--force"))


def test_a_second_init_keeps_the_first_nodes_address(refused, root):
    make_member(root)
    assert "repeat the command without --address" in refused("init", "--dry-run", "--address", "198.51.100.2")


def test_init_takes_no_cloud_ip_that_another_machine_has(monkeypatch, refused):
    monkeypatch.setattr("corolistener.cli.setup.init_options.is_arp_answered", lambda _: True)
    assert "another machine has" in refused(*init("--cloud-ip", "198.51.100.10/24", "--device", "lo"))


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        (init("--mirror", "vg0"), "--mirror needs --vms"),
        (init(*VMS, "--mirror-network", "10.0.0.0/24"), "--mirror-network needs --mirror"),
        (("join", "198.51.100.2", "--dry-run", "--mirror", "vg0", "--vms", "none"), "--mirror needs a hypervisor"),
    ],
    ids=["no hypervisor", "no group", "a node that only votes"],
)
def test_half_of_a_mirrors_options_is_refused(refused, words, complaint):
    assert complaint in refused(*words)


# join


def test_join_leaves_the_member_of_another_cluster_alone(refused, root):
    make_member(root, address="198.51.100.2")
    assert "belongs to cluster 'vms'" in refused("join", "198.51.100.2", "--dry-run")


def test_join_after_an_import_refuses_another_manager_of_vms(refused, root, monkeypatch):
    make_member(root, "198.51.100.2")
    (root / "key").unlink()
    monkeypatch.setattr(import_, "find_rivals", lambda: ["Pacemaker also manages VMs"])
    assert "Pacemaker also manages VMs" in refused("join", "198.51.100.2", "--dry-run")


def test_join_refuses_a_volume_group_that_others_share(refused, monkeypatch):
    monkeypatch.setattr(mirror_host, "why_group_not_own", lambda *_: "objection")
    assert "objection" in refused("join", "198.51.100.2", "--mirror", "vg0", "--dry-run")


@pytest.mark.parametrize("flaw", ["the member's own group", "a shared group", "no DRBD"])
def test_only_a_third_host_may_join_without_a_copy_of_its_own(monkeypatch, flaw):
    def choose(given, second):
        asked = Terms(None, "vg0", None, second=second, fingerprint="member")
        return terms.check_and_choose_group(argparse.Namespace(vms=None, mirror=given), asked)

    monkeypatch.setattr(volume_groups, "read_fingerprint", lambda _: "own")
    assert choose(None, second=True) == "vg0"
    if flaw == "the member's own group":
        monkeypatch.setattr(volume_groups, "read_fingerprint", lambda _: "member")
    elif flaw == "a shared group":
        monkeypatch.setattr(mirror_host, "why_group_not_own", lambda *_: "objection")
    else:
        monkeypatch.setattr(mirror_host, "unmet_requirements", lambda *_: iter(["objection"]))
    assert choose(None, second=False) is None
    for given, second in ((None, True), ("vg0", False)):
        with pytest.raises(RequestRefused):
            choose(given, second)


def test_join_needs_what_the_cluster_uses(root, monkeypatch):
    args = argparse.Namespace(vms=None, mirror="none")
    asked = Terms(("192.0.2.9", 5403), None, None, second=True, fingerprint="")
    (root / "libvirt").rmdir()
    with pytest.raises(RequestRefused, match="libvirt is not installed"):
        terms.check_and_choose_group(args, asked)
    monkeypatch.setattr(qdevice_client, "why_unusable", lambda *_: "objection")
    with pytest.raises(RequestRefused, match="objection"):
        terms.check_and_choose_group(args, asked)


@pytest.mark.parametrize("command", [("init",), ("join", "198.51.100.2"), ("import",)], ids=lambda words: words[0])
def test_no_set_up_with_an_old_corosync(refused, root, monkeypatch, command):
    if command == ("import",):
        make_member(root)
    monkeypatch.setattr("corolistener.effects.config.corosync_check.installed_version", lambda *_: (3, 0, 1))
    assert "3.1.3" in refused(*command, "--dry-run")


# leave


def test_the_last_current_copy_does_not_leave(refused, daemon):
    test_leave.answers(daemon)
    daemon.reply = status(3, 2, mirrors=[ONLY_COPY])
    assert "no host but n3 is known to have a current copy of web" in refused("leave", "--dry-run")


def test_the_last_node_keeps_its_mirrors(typed, refused, root, daemon):
    make_member(root)
    add_mirror_settings(root)
    daemon.reply = status(3, mirrors=[ONLY_COPY])
    assert "mirrors end with the cluster (web)" in refused("leave", "--forget", "--dry-run")
    assert typed("leave", "--forget", "--force", "--dry-run").status == 0


@pytest.mark.parametrize(
    ("disarmed", "followed"),
    [("fed", {}), ("stopped", {"late": [3]}), ("stopped", {"in_force": False})],
    ids=["nowayout", "late", "not in force"],
)
def test_the_last_node_stays_if_its_watchdog_could_reset_running_vms(refused, root, daemon, monkeypatch, disarmed, followed):
    async def answer(verb, *_):
        assert verb == "disarm"
        return {"late": [], "in_force": True} | followed

    make_member(root)
    monkeypatch.setattr("corolistener.cli.common.session.fetch_vms", lambda _: {"vms": [{"on": True, "node": 3}]})
    daemon.reply = status(3)
    daemon.reply["nodes"][0]["disarmed"] = disarmed
    daemon.answer = answer
    assert "the watchdog may reset this machine" in refused("leave", "--forget", "--yes", "--timeout", "1")


@pytest.mark.parametrize("is_last", [True, False])
def test_only_the_last_node_starts_vms_at_boot_again(typed, root, daemon, monkeypatch, is_last):
    """On any other node, libvirt would start a VM that runs elsewhere."""
    monkeypatch.setattr(originals, "AUTOSTART", root / "libvirt/autostart")
    for name in ("_leave_ring", "_disarm_if_vms_run"):
        monkeypatch.setattr(f"corolistener.cli.setup.leave.{name}", lambda *_: 0)
    monkeypatch.setattr("corolistener.cli.common.session.request", lambda *_: {})
    monkeypatch.setattr("corolistener.cli.common.waiting.poll_until_done", lambda *_: 0)
    originals.AUTOSTART.mkdir()
    (root / "libvirt/web.xml").touch()
    (root / "autostart.before-init").write_text("web\n")
    sleep.DROP_IN.parent.mkdir()
    sleep.DROP_IN.write_bytes(sleep.TEXT)
    make_member(root, *([] if is_last else ["198.51.100.2"]))
    test_leave.answers(daemon)
    assert typed("leave", "--remove", "--forget", "--yes").status == 0
    assert (originals.AUTOSTART / "web.xml").is_symlink() == is_last
    assert not sleep.DROP_IN.exists()


# changes of a running cluster


def test_the_last_current_copy_is_not_removed(refused, root, daemon):
    make_member(root, "198.51.100.2")
    daemon.reply = status(3, 2, mirrors=[ONLY_COPY | {"sole": 2}])
    assert "no host but n2 is known to have a current copy of web" in refused("node", "remove", "n2")


def test_a_running_node_keeps_its_address(refused, root, daemon):
    make_member(root, "198.51.100.2")
    daemon.reply = status(3, 4)
    assert "node 4 is running" in refused("node", "edit", "n4", "--address", "198.51.100.3")


@pytest.mark.parametrize(
    ("words", "complaint"),
    [(("qdevice", "192.0.2.9"), "all nodes must be members"), (("keygen", "--rotate"), "a new key would lock it out")],
    ids=["qdevice", "rotate"],
)
def test_no_node_may_miss_a_new_tie_breaker_or_key(refused, root, daemon, words, complaint):
    make_member(root, "198.51.100.2")
    daemon.reply = status(3, 4)
    daemon.reply["nodes"][1]["member"] = False
    assert complaint in refused("config", *words)


def test_a_key_in_another_place_is_not_rotated(refused, root, daemon):
    make_member(root, "198.51.100.2")
    conf = root / "corosync.conf"
    conf.write_text(conf.read_text().replace("totem {", "totem {\nsecauth: on\nkeyfile: /root/own-key"))
    daemon.reply = status(3, 4)
    assert "copy the key to" in refused("config", "keygen", "--rotate")


@pytest.mark.parametrize("rule", ["qdevice.why_unreachable", "qnetd.objection_to_change"])
def test_a_quorum_device_obeys_an_objection(refused, root, daemon, monkeypatch, rule):
    make_member(root, "198.51.100.2")
    daemon.reply = status(3, 4)
    monkeypatch.setattr("corolistener.cli.setup.qdevice._why_device_is_unusable", lambda *_: "")
    monkeypatch.setattr("corolistener.cli.setup.qdevice.why_unreachable", lambda *_: "")
    monkeypatch.setattr(f"corolistener.cli.setup.{rule}", lambda *_: "objection")
    assert "objection" in refused("config", "qdevice", "192.0.2.9")


def test_a_pushed_file_names_no_qnetd_of_a_namesake(refused, root, daemon, monkeypatch):
    make_member(root, "198.51.100.2")
    monkeypatch.setattr(qnetd, "objection_to_change", lambda *_: "objection")
    assert "objection" in refused("config", "push", str(root / "corosync.conf"))


# disk


def test_format_needs_a_cluster(refused, root):
    assert (root / "corosync.conf").read_bytes() == DISTRIBUTIONS
    assert "this machine is in no cluster" in refused("disk", "format", str(root))


@pytest.mark.parametrize("command", ["disk format", "init --disk"])
def test_a_heartbeat_disk_in_use_is_not_formatted(refused, root, monkeypatch, command):
    path = test_former_cluster.cluster_on(root, monkeypatch, [("peer", "198.51.100.2")], beating=[1])
    monkeypatch.setattr("corolistener.effects.disk.formatting.time", SimpleNamespace(sleep=lambda _: None, time=lambda: 1))
    if command == "disk format":
        make_member(root)
    assert "--force" in refused(*command.split(), path, "--yes")
