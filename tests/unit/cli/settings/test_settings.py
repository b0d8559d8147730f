"""`settings` and `fence agent`, with a daemon that stores and installs each change on this one node."""

import io
import json
import sys
import tomllib
from pathlib import Path
from types import SimpleNamespace

import pytest

from corolistener.daemon.node.settings_effect import SettingsEffect
from corolistener.daemon.node.shared_settings import settings_after_reload, settings_that_must_match, shared_settings_use
from corolistener.errors import ConfigError, RequestRefused
from corolistener.settings import editing, schema, shared
from corolistener.settings.shared_store import KEPT, SharedStore
from unit.cli.common.test_outputs import OUTPUTS, keys_found
from unit.cli.setup.test_config import CONF

SECRET = "hunter2 \"'\\ä"
HOOK = "https://hooks.example.org/hunter2"


@pytest.fixture
def here(root, daemon):
    own = root / "corolistener.toml"
    own.write_text(own.read_text().replace("[paths]", f'[paths]\nstate = "{root}"'))
    (root / "corosync.conf").write_text(CONF % (3, 99))
    load = lambda: schema.load(str(own))  # noqa: E731
    started = load()
    effect = SettingsEffect(load, None, lambda: (1000, 1200, 0))
    node = SimpleNamespace(own=own, load=load, store=effect.store, conflicts=0, id=str(daemon.reply["nodes"][0]["id"]))

    async def answer(verb, args, progress, peer):
        if not verb.startswith("settings"):
            raise RequestRefused("not-now", verb)
        if verb == "settings-change":
            if node.conflicts:
                node.conflicts -= 1
                raise RequestRefused("conflict", "changed meanwhile")
            text = shared.add_version_header(args["text"], load().shared.id.version + 1, "node 1")
            try:
                effect.validate_and_stage(text)
            except ConfigError as error:
                raise RequestRefused("refused", str(error)) from None
            effect.store.install(text)
        use = shared_settings_use(load(), started)
        told = {"overrides": list(use.overrides), "restart": list(use.restart), "why": ""}
        return {"version": use.id.version, "nodes": [{"id": 1, "name": "n1", "member": True, "current": True, **told}]}

    daemon.answer = answer
    return node


def test_set_get_unset_and_diff(typed, here):
    got = typed("settings", "set", "vms.uri=qemu:///system", "vms.shared_storage=/srv/a, rbd", "vms.tolerate=1")
    assert (got.status, got.out) == (0, "version 1 of the shared settings is in force on 1 of 1 nodes\n")
    assert "n1: to apply vms.uri, vms.shared_storage, run `corolistener settings restart`" in got.err
    assert here.load().vms.shared_storage == ("/srv/a", "rbd")
    here.conflicts = 2
    assert typed("settings", "set", "vms.tolerate", "2").status == 0
    assert "nothing to change" in typed("settings", "set", "vms.tolerate=2").out
    assert typed("settings", "diff").out == "- vms.tolerate = 1\n+ vms.tolerate = 2\n"
    assert typed("settings", "get", "vms.tolerate").out == "2\n"
    assert typed("settings", "get", "cluster.on_takeover").out == "swap\n"
    assert typed("settings", "unset", "vms.tolerate").status == 0
    assert "nothing to change" in typed("settings", "unset", "vms.tolerate").out
    assert typed("settings", "get", "vms.tolerate").out == "0\n"
    assert "vms.tolerate = 1" in typed("settings", "show", "1").out
    assert typed("settings", "diff", "1").out == "- vms.tolerate = 1\n"
    assert {path.stat().st_mode & 0o777 for path in (here.store.path, *here.store.directory.iterdir())} == {0o600}


def test_a_key_that_needs_no_restart_is_reported_to_the_members_at_once(typed, here):
    """Otherwise a node that starts later would seem to differ, and `join` would wait."""
    started = here.load()
    assert typed("settings", "set", "vms.tolerate=1").err == ""
    assert dict(settings_that_must_match(settings_after_reload(here.load(), started)))["vms.tolerate"] == "1"


def test_the_own_file_overrides_and_is_not_changed(typed, here):
    here.own.write_text(before := here.own.read_text() + "[fencing]\nmargin_ms = 1500\n")
    got = typed("settings", "set", "fencing.margin_ms=3000")
    assert (got.status, got.err.count("\n")) == (0, 1)
    assert f"n1: {here.own} overrides fencing.margin_ms" in got.err
    assert (here.own.read_text(), typed("settings", "get", "fencing.margin_ms").out) == (before, "1500\n")
    line = before.count("\n")
    assert f"{here.own}:{line}: overrides the shared fencing.margin_ms" in typed("check").out


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ("settings set vms.tolerat=1", "did you mean 'vms.tolerate'?"),
        ("settings get tolerate", "did you mean 'vms.tolerate'?"),
        ("settings set vms.tolerate=many", "expected a whole number from 0 to 64"),
        ("settings set vms.tolerate", "needs exactly one value"),
        ("settings set vms.tolerate=1 vms.tolerate=2", "needs exactly one value"),
        ("settings set paths.state=/x", "cannot be shared"),
        ("settings set fencing.restart_ms=20000", "shared settings:2: restart_ms 20000 must be less than"),
        ("settings set fencing.lease_ms=200", "would end during a membership change"),
        ("settings set fencing.agent=x", "fence agent --help"),
        (f"settings set notify.webhook={HOOK}", "give notify.webhook=- or"),
        ("settings set store.url=postgresql://u:hunter2@h/d", "is secret"),
        ("settings edit --file /dev/null", "/dev/null sets nothing"),
        ("settings show 7", "version 7 is not kept"),
        ("fence agent add ID true passwd=hunter2", "give passwd=- or passwd=@FILE"),
        ("fence agent add ID true hunter2", "option 1 of the agent: expected NAME=VALUE"),
        ("fence agent add ID true passwd=-", "expected one line of text on standard input"),
        ("fence agent add ID password=hunter2", "the program is missing"),
        ("fence agent add ID /bin/true action=on", "`action` is not among them"),
        ("fence agent add ID fence_none", "/usr/sbin/fence_none: no program exists"),
        ("fence agent add nowhere /bin/true", "there is no node 'nowhere'"),
        ("fence agent remove 1", "has no agent 1"),
        ("fence agent", "needs one of add, list, remove"),
    ],
)
def test_a_mistake_gets_one_line_and_changes_nothing(typed, here, monkeypatch, words, why):
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    got = typed(*words.replace("ID", here.id).split())
    assert (got.status in (1, 2), got.err.count("\n"), here.store.read_installed()) == (True, 1, b"")
    assert why in got.err
    assert "hunter2" not in got.err


def test_secrets_are_stored_but_never_shown(typed, here, root, monkeypatch):
    (root / "secret").write_bytes(f"\ufeff{SECRET}\r\n  \r\n".encode())
    monkeypatch.setattr("sys.stdin", io.StringIO(f"{HOOK}\n{SECRET}\n"))
    said = [typed("settings", "set", "notify.webhook")]
    said += [typed("fence", "agent", "add", here.id, "/bin/true", "--then", "off", "ip=bmc", "password=-", "lanplus=true")]
    said += [typed("fence", "agent", "add", here.id, "/bin/false", f"unusual=@{root}/secret")]
    found = here.load()
    assert found.notify.webhook == HOOK
    assert [dict(each.options) for each in found.agents] == [
        {"ip": "bmc", "password": SECRET, "lanplus": "1"},
        {"unusual": SECRET},
    ]
    assert "ip=bmc password=*** lanplus=1" in typed("fence", "agent", "list").out
    for command in ("settings show", "fence agent list"):
        keys = keys_found(command, json.loads(typed(*command.split(), "--json").out))
        assert {path for _, path in keys} == set(OUTPUTS[command][1])
        said += [typed(*command.split()), typed(*command.split(), "--json")]
    said += [typed(*words.split()) for words in ("settings get notify.webhook", "settings diff 0", "fence agent remove 1")]
    assert [each.program for each in here.load().agents] == ["/bin/false"]
    assert {each.status for each in said} == {0}
    assert "hunter2" not in str([*said, typed("check")])


def test_an_agent_is_added_once_and_a_removal_warns_of_the_new_numbers(typed, here):
    for program in ("/bin/true", "/bin/false"):
        assert "is in force" in typed("fence", "agent", "add", here.id, program).out
        assert "nothing to change" in typed("fence", "agent", "add", here.id, program).out
    assert "another agent has the number 1 now" in typed("fence", "agent", "remove", "1").err
    assert typed("fence", "agent", "remove", "1").err == ""


def test_an_edit_keeps_comments_and_a_refused_text(typed, here, root, monkeypatch):
    monkeypatch.setenv("VISUAL", "printf '[fencing]\\n# why\\nmargin_ms = 1200\\n' >>")
    assert typed("settings", "edit").status == 0
    assert typed("settings", "set", "fencing.margin_ms=1300").status == 0
    assert b"# why\nmargin_ms = 1300\n" in here.store.read_installed()
    assert not list(root.glob("run/edit-*"))
    monkeypatch.setenv("VISUAL", "echo 'grace = 1' >>")
    got = typed("settings", "edit")
    (kept,) = root.glob("run/edit-*/*")
    assert (got.status, f"{kept}:5: unknown key 'grace'" in got.err, f"kept in {kept}" in got.err) == (78, True, True)
    kept.write_text(kept.read_text().replace("grace", "grace_ms"))
    assert typed("settings", "diff", str(kept)).out == "+ fencing.grace_ms = 1\n"
    assert typed("settings", "edit", "--file", str(kept)).status == 0
    assert here.load().fencing.grace_ms == 1


@pytest.mark.parametrize(
    "text",
    [
        "",
        "fencing.margin_ms = 5\n",
        "fencing = { margin_ms = 5 }\n",
        '[fencing]\nagent = [{ nodes = [1], program = "a" }]\n',
        '[[fencing.agent]]\nnodes = [1]\nprogram = "a"\n[fencing.agent.options]\nip = "b"\n[vms]\ntolerate = 1\n',
        '[[fencing.agent]]\nnodes = [1]\nprogram = "a"\n[cloud]\nmask = 8\n[fencing]\nmargin_ms = 5',
    ],
)
def test_every_layout_can_be_edited(text):
    before, agent = tomllib.loads(text), {"nodes": [2], "program": "b", "options": {"a-b": SECRET, "c": False}}
    agents = before.get("fencing", {}).get("agent", [])
    added = editing.with_agents(editing.with_values(text, {"fencing.grace_ms": 7}), [*agents, agent])
    assert tomllib.loads(added)["fencing"] == {**before.get("fencing", {}), "grace_ms": 7, "agent": [*agents, agent]}
    assert tomllib.loads(editing.with_values(editing.with_agents(added, agents), {"fencing.grace_ms": None})) == before


def test_a_node_keeps_its_last_versions_and_a_manual_edit(here):
    store = SharedStore(here.load())
    for version in range(1, KEPT + 3):
        store.stage_offer(text := shared.add_version_header("[vms]\ntolerate = 1\n", version, "node 1"))
        assert store.install(text) is None
    assert (store.kept_versions()[0], len(list(store.directory.iterdir()))) == (3, KEPT)
    store.path.write_bytes(edited := text + b"# by hand\n")
    assert store.find_by_checksum(shared.version_and_checksum(text).sha256) == text
    assert store.install(text).read_bytes() == edited


@pytest.mark.parametrize(
    ("word", "stored"),
    [
        ("vms.shared_storage=/a /b", ["/a", "/b"]),
        ("vms.shared_storage=/a, rbd pool:x,", ["/a", "rbd", "pool:x"]),
        ("vms.shared_storage=/mnt/my disk", ["/mnt/my disk"]),
        ("vms.shared_storage=none", []),
        ("fencing.proofs=agent operator", ["agent", "operator"]),
        ("notify.mail=a@example.org b@example.org", ["a@example.org", "b@example.org"]),
        ("notify.mail=None", []),
        ("fencing.grace_ms=1.5s", 1500),
        ("service.timeout_s=2 min", 120),
        ("service.check_interval_s=500ms", 0.5),
        ("store.retention_days=2w", 14),
        ("database.max_lag=2m", "120s"),
        ("vms.migrate_timeout_s=none", 0),
        ("vms.balance=none", "off"),
        ("vms.activation=none", "none"),
        ("service.unit=none", "none"),
        ("xapi.restart=/usr/bin/systemctl restart xapi", ["/usr/bin/systemctl", "restart", "xapi"]),
        ("vms.migrate_tls=no", False),
    ],
)
def test_a_value_is_stored_as_earlier_releases_read_it(typed, here, word, stored):
    assert typed("settings", "set", word).status == 0
    table, key = word.partition("=")[0].split(".")
    assert tomllib.loads(shared.read_installed(here.load().shared.path).decode())[table][key] == stored


def test_none_removes_an_optional_value_and_is_never_a_name(typed, here, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO(HOOK))
    assert typed("settings", "set", "notify.webhook=-", "vms.max_per_node=3", "notify.mail_from=a@b").status == 0
    assert typed("settings", "set", "notify.webhook=none", "vms.max_per_node=none", "notify.mail_from=none").status == 0
    assert (here.load().notify.webhook, here.load().vms.max_per_node, here.load().notify.mail_from) == (None, None, None)
    assert "cloud.device cannot be none" in typed("settings", "set", "cloud.device=none").err
    assert typed("settings", "set", "vms.shared_storage=none,/a").status == 1
    assert typed("settings", "set", "vms.shared_storage=/a;/b").status == 1
    assert typed("settings", "set", "fencing.grace_ms=1 000").status == 1


IPMI = "fence_ipmilan"
real_agents = pytest.mark.skipif(not Path("/usr/sbin", IPMI).exists(), reason="fence-agents is not installed")


@real_agents
@pytest.mark.parametrize(
    ("words", "why"),
    [
        ("fence_scsi", "does not cut the power"),
        (f"{IPMI} ip=bmc pasword=-", "has no option 'pasword'; did you mean 'password'?"),
        (f"{IPMI} host=bmc password=-", "You have to enter fence address; it has no option host"),
        (f"{IPMI} ip=bmc method=quick", "valid choice for --method"),
    ],
)
def test_an_agent_that_cannot_work_is_refused(typed, here, monkeypatch, words, why):
    monkeypatch.setattr("sys.stdin", io.StringIO("hunter2\n"))
    got = typed("fence", "agent", "add", here.id, *words.split())
    assert (got.status, got.err.count("\n"), here.store.read_installed()) == (1, 1, b"")
    assert why in got.err
    assert "hunter2" not in got.err


@real_agents
def test_deprecated_and_ignored_options_are_accepted(typed, here):
    got = typed("fence", "agent", "add", here.id, IPMI, "ipaddr=bmc", "login=a", "power-wait=2", "pcmk_host_list=a")
    assert (got.status, len(here.load().agents)) == (0, 1)
    assert "has no option pcmk_host_list, and ignores that" in got.err


@real_agents
def test_agents_and_their_options_are_listed(typed):
    assert {IPMI, "fence_scsi"} & set(typed("fence", "agent", "programs").out.split()) == {IPMI}
    rows = {line.split()[0]: line.split()[1:3] for line in typed("fence", "agent", "options", IPMI).out.splitlines()}
    assert (rows["ipport"], rows["method"]) == (["integer", "623"], ["onoff|cycle", "onoff"])
    assert rows.keys().isdisjoint({"action", "ipaddr"})


def test_a_script_without_metadata_is_added_but_not_run(typed, here, root):
    script = root / "off"
    script.write_text(f"#!/bin/sh\n# has no metadata\ntouch {root}/ran\n")
    script.chmod(0o755)
    got = typed("fence", "agent", "add", here.id, str(script), "any=0", "--group", "a")
    assert (got.status, (root / "ran").exists()) == (0, False)
    assert "not used yet: group 'a' has only one agent" in got.err


def test_a_missing_module_gets_one_line(typed, monkeypatch):
    monkeypatch.setattr("corolistener.cli.database.database._run_setup", lambda args: __import__("psycopg2.extensions"))
    for name in [name for name in sys.modules if name.startswith("psycopg2.")]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "psycopg2", None)
    got = typed("database", "setup")
    assert (got.status, got.err.count("\n")) == (1, 1)
    assert "apt-get install python3-psycopg2" in got.err
