"""The installed programs of xapi's stack, xhad.conf, the state file and the snapshot, without a daemon."""

import ast
import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest
from lab import liveset
from lab.pool import xhad_conf as conf_text

from corolistener.cli import main
from corolistener.cli.checks import check
from corolistener.core.model.xapi import Checkpoint, HostEntry, HostSlot, HostStage, Latency, Liveset, PoolState
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.effects.xapi import snapshot, state_file, xhad_conf
from corolistener.integrations.xapi import programs, stack
from unit.cli.setup.test_config import CONF
from unit.daemon.simulated import simulated, unable

A, B, GENERATION = (f"{digit * 8}-0000-4000-8000-{digit * 12}" for digit in "abc")
TEXT = conf_text(GENERATION, {B: "2001:db8:0::2", A: "2001:db8::1"}, B, "STATE")
BOOT = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="the programs refuse other users")


class Host:
    def __init__(self, home, capsys):
        self.home, self.conf, self.state, self.run = home, home / "xhad.conf", home / "state", home / "r"
        self.settings = home / "settings.toml"
        self.settings.write_text(
            f'[xapi]\nconfig = "{self.conf}"\nrestart = ["/bin/true"]\n[paths]\nrun = "{self.run}"\nstate = "{home}"\n'
            f'[cluster]\ncorosync_conf = "{home}/corosync.conf"\n'
        )
        self.conf.write_text(TEXT.replace("STATE", str(self.state)))
        self.state.write_bytes(bytes(65 * 4096))
        self.run.mkdir()
        assert self.cli("corosync", "--print") == 0
        (home / "corosync.conf").write_text(capsys.readouterr().out)
        assert self.cli("install", "--root", str(home / "it's here")) == 0
        self.stack = home / "it's here/corolistener"

    def cli(self, *words):
        return main(["--config", str(self.settings), "xapi", *words])

    def pool(self):
        return xhad_conf.load_pool(str(self.conf), str(self.home / "corosync.conf"))

    def call(self, name, *words, path="/usr/bin:/bin"):
        return subprocess.run(
            [self.stack / f"ha_{name}", *words], env={"PATH": path}, capture_output=True, text=True, timeout=90
        )


@pytest.fixture
def host(tmp_path_factory, capsys):
    return Host(tmp_path_factory.mktemp("x"), capsys)


def test_check_reads_xhad_conf_as_a_start_would(host):
    def checked():
        return [(each.level, each.text) for each in check.run_checks(str(host.settings)) if each.topic == "xapi"]

    unchecked, read = checked()
    assert (unchecked[0], "xapi is not checked" in unchecked[1], read[0]) == ("warning", True, "ok")
    host.conf.write_text(host.conf.read_text().replace("2001:db8::1", "2001:db8::9"))
    assert (checked()[1][0], "2001:db8::9" in checked()[1][1]) == ("error", True)
    host.conf.unlink()
    assert checked()[1][0] == "note"
    host.settings.write_text(host.settings.read_text().replace("/bin/true", "/nowhere"))
    assert (checked()[1][0], "xapi is not restarted" in checked()[1][1]) == ("warning", True)


def test_status_and_check_show_the_stage(typed, root):
    begin = ("nodes 1 xapi no-cloud keep", "vms watchdog=10s", "boot", "settle", "xapi init")
    (root / "corosync.conf").write_text(CONF % (3, 99))
    with simulated(str(root / "run"), *begin) as scene:
        for commands, stage, level in (
            ((), "offline", "note"),
            (("xapi start", "advance 8s"), "online", "ok"),
            (("xapi disarm n1", "advance 3s"), "disarmed", "warning"),
        ):
            scene.play(*commands)
            assert f"xapi:         {stage}: " in typed("status").out
            assert [each["level"] for each in json.loads(typed("check", "--json").out) if each["topic"] == "xapi"] == [level]


@pytest.mark.long
def test_a_pool_does_without_the_disk_and_its_arbiter_while_the_state_file_has_no_room(typed, root):
    (root / "corosync.conf").write_text(CONF % (3, 99))
    with simulated(str(root / "run"), "nodes 4 xapi no-cloud keep disk arbiter", "vms watchdog=10s", "boot", "settle") as scene:
        for diskless in (False, True):
            scene.play("xapi invalidate", "advance 2s", "xapi init")
            scene.teller.w.xapi.file = replace(scene.teller.w.xapi.file, diskless=diskless)
            scene.play("xapi start", "advance 15s")
            status = json.loads(typed("status", "--json").out)
            assert (status["xapi"], [each["code"] for each in status["problems"]]) == ("online", ["xapi-no-disk"] * diskless)
            assert ("arbiter" in status, "disk" in status["nodes"][0]) == (not diskless, not diskless)
            assert ("no tie-breaker between equal halves" in typed("check").out) == diskless


@pytest.mark.parametrize(("restart", "code"), [(False, "xapi-unchecked"), (True, "xapi-not-restarted")])
def test_a_program_that_no_host_can_run_is_shown_and_retried_and_fences_none(typed, root, restart, code):
    def shown():
        status = json.loads(typed("status", "--json").out)
        return status["xapi"], [each["code"] for each in status["problems"]]

    with simulated(str(root / "run"), "nodes 3 xapi no-cloud keep", "vms watchdog=10s", "boot", "settle", "xapi init") as scene:
        scene.play("xapi start", "advance 8s")
        with unable(scene.teller.w.xapi, restart):
            scene.play(*(f"xapi-health n{node} fails-once" for node in (1, 2, 3)), "advance 16s")
            assert (shown(), len(scene.teller.w.xapi.sick)) == (("online", [code]), 3)
        scene.play("advance 6s")
        assert (shown(), scene.teller.w.xapi.sick) == (("online", []), {})


def test_the_programs_need_only_the_standard_library_of_python_3_6():
    tree = ast.parse(Path(stack.__file__).read_text(), feature_version=(3, 6))
    imported = {alias.name for node in ast.walk(tree) if isinstance(node, ast.Import) for alias in node.names}
    assert imported == {"sys", "time", "posix", "_signal", "subprocess"}
    assert not [node for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)]


def test_corosync_conf_does_not_depend_on_the_order_of_the_hosts(host, capsys):
    capsys.readouterr()
    assert host.cli("corosync", "--print", "--hosts", "2001:db8::2,2001:db8::1") == 0
    text = capsys.readouterr().out
    assert text == (host.home / "corosync.conf").read_text()
    facts = read_facts(parse(text.encode()))
    assert (facts.two_node, [node.addresses for node in facts.nodes]) == (True, [("2001:db8::1",), ("2001:db8::2",)])
    assert (host.cli("corosync"), host.cli("corosync", "--hosts", "192.0.2.1")) == (0, 1)


def test_hosts_are_ranked_by_uuid_and_unknown_elements_are_ignored(host):
    text = host.conf.read_text().replace("<parameters>", "<later/><parameters><Later>x</Later>").replace(A, f"\n {A.upper()} ")
    host.conf.write_text(text.replace("<BootJoinTimeout>70</BootJoinTimeout>", ""))
    pool = host.pool()
    assert ([uuid for _, uuid in pool.hosts], pool.local, pool.boot_join_s, pool.enable_join_s) == ([A, B], B, 90, 70)


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ('config version="1.0"', 'config version="2.0"', "version '2.0'"),
        ("</xhad-config>", "", "no element found"),
        ("<xhad-config", '<!DOCTYPE x [<!ENTITY a "b">]><xhad-config', "entities"),
        ("utf-8", "klingon", "klingon"),
        (GENERATION, "7", "<GenerationUUID>"),
        ("GenerationUUID", "Other", "no <GenerationUUID>"),
        ("host>", "other>", "no <localhost>"),
        (A, B, "<HostID>"),
        ("2001:db8::1", "2001:db8::2", "<IPaddress> 2001:db8::2 is in more"),
        ("2001:db8::1", "a name", "<IPaddress>"),
        ("2001:db8::1", "192.0.2.1", "(192.0.2.1, 2001:db8::2) are not those"),
        ("<HeartbeatTimeout>10", "<HeartbeatTimeout>-1", "<HeartbeatTimeout>"),
        ("<StateFileInterval>1", "<StateFileInterval>0", "<StateFileInterval>"),
        ("694", "99999", "<UDPport>"),
        ("<StateFile>/", "<StateFile>", "<StateFile>"),
    ],
)
def test_an_invalid_xhad_conf_names_the_element(host, old, new, named):
    host.conf.write_text(host.conf.read_text().replace(old, new))
    with pytest.raises(xhad_conf.XapiError) as error:
        host.pool()
    assert (error.value.code, named in str(error.value)) == (7, True), error.value


@as_root
def test_the_state_file_without_a_daemon(host):
    assert [host.call(*words).returncode for words in (["set_excluded"], ["set_pool_state", "init"], ["set_excluded"])] == [
        9,
        0,
        11,
    ]
    pool = host.pool()
    with contextlib.closing(state_file.open_device(pool, 30, "")) as device:
        me = pool.nodes[1]
        assert asyncio.run(state_file.read_and_update_slot(device, pool, HostSlot(me, formed=True))).state is PoolState.ACTIVE
        assert host.call("set_excluded").returncode == 0
        assert asyncio.run(state_file.read_and_update_slot(device, pool)).slots == (HostSlot(me, formed=True, excluded=True),)
        before = host.state.read_bytes()
        assert (
            asyncio.run(state_file.read_and_update_slot(device, replace(pool, generation=A), HostSlot(me))).generation
            == GENERATION
        )
        assert host.state.read_bytes() == before
    host.state.write_bytes(bytes(4096))
    done = host.call("set_pool_state", "init")
    assert (done.returncode, "needs 12 KiB" in done.stderr) == (8, True)


@as_root
def test_every_end_is_a_code_of_the_table(host):
    assert host.call("set_pool_state", "--help").returncode == 1
    assert host.call("query_liveset").returncode == 14
    assert host.call("query_liveset", path="/nowhere").returncode == 14  # it takes the Python beside corolistener
    (host.run / snapshot.LIVESET).write_bytes(BOOT.encode() + b"\0a\0no number")
    assert host.call("query_liveset").returncode == 127
    hangs = host.home / "hangs"
    hangs.write_text(f"#!/bin/sh\necho limit $LIMIT; touch {host.home}/began; exec sleep 60\n")
    hangs.chmod(0o755)
    program = host.stack / "ha_start_daemon"
    program.write_bytes(programs.stack_files(str(host.run), str(hangs), "")[program.name][0])
    with subprocess.Popen([program], env={"PATH": "/usr/bin:/bin", "LIMIT": "60"}) as running:
        while not (host.home / "began").exists() and running.poll() is None:
            time.sleep(0.01)
        running.send_signal(signal.SIGTERM)
        assert running.wait() == 127
    assert subprocess.run([program], env={"PATH": "/nowhere"}, capture_output=True).returncode == 127
    assert subprocess.run([program], env={"PATH": "/usr/bin:/bin", "LIMIT": "1"}, capture_output=True).returncode == 3
    hangs.unlink()
    assert host.call("start_daemon").returncode == 2


@as_root
def test_the_query_computes_ages_from_the_snapshot_of_this_boot(host):
    pool, now = host.pool(), int(time.clock_gettime(time.CLOCK_BOOTTIME) * 1000)
    entry = HostEntry(1, True, False, True, False, False, (now - 5000, None, None), "<a> & \0\x1bä", (pool.nodes, (), (), ()))
    seen = Liveset((entry, replace(entry, live=False)), (Latency(),) * 3, (False,) * 4)
    online = Checkpoint(BOOT, pool, HostStage.ONLINE)
    snapshot.save_checkpoint_and_liveset(str(host.run), online, seen)
    snapshot.save_checkpoint_and_liveset(str(host.run), online, None)
    read = liveset.read(host.call("query_liveset", path=str(Path(sys.executable).parent)).stdout, (A, B))
    raw = read.raw[A]
    assert (read.local, read.having("liveness"), raw["heartbeat_active_list_on_heartbeat"]) == (B, {A}, [A, B])
    assert (raw["time_since_last_update_on_statefile"] >= 5000, raw["time_since_last_heartbeat"]) == (True, -1)
    assert (raw["xapi_error_string"], snapshot.load_checkpoint(str(host.run), BOOT)) == ("<a> & ???", online)
    snapshot.save_checkpoint_and_liveset(str(host.run), online, Liveset(), host_index=True)
    assert "<HostIndex>1</HostIndex>\n  </localhost>" in host.call("query_liveset").stdout
    snapshot.save_checkpoint_and_liveset(str(host.run), replace(online, boot="another"), seen)
    assert (host.call("query_liveset").returncode, snapshot.load_checkpoint(str(host.run), BOOT)) == (14, Checkpoint())
