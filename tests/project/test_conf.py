"""The files in conf/: completion, units, and the examples of corosync.conf."""

import contextlib
import io
import os
import pty
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from lab.cluster import TUNED, cannot

from corolistener.cli import main, verbs
from corolistener.cli.hooks import hooks
from corolistener.cli.setup import config, node
from corolistener.cli.vms import vm
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.first import first_file
from corolistener.coroconf.problems import Severity
from corolistener.coroconf.tree import parse
from corolistener.coroconf.validate import problems

CONF = Path(__file__).parents[2] / "conf"


def completed(*words: str) -> set[str]:
    """Return what bash offers as completion of the last word."""
    script = f"""
corolistener() {{
    case "$1 $2" in
        "config log") printf '%8s  2026-01-01\\n' 2 3 ;;
        "nodes -F") printf '%s\\n' '0 quorum-device' '7 n7' '13 $(false)' ;;
        "vm list") printf '%s\\n' web db ;;
    esac
}}
source {CONF}/bash-completion/corolistener
COMP_WORDS=(corolistener "$@"); COMP_CWORD=$#
_corolistener
printf '%s\\n' "${{COMPREPLY[@]}}"
"""
    done = subprocess.run(["bash", "-c", script, "-", *words], capture_output=True, text=True, check=True)
    assert done.stderr == ""
    return set(done.stdout.split())


def options(*words: str) -> set[str]:
    """Return the long options that the program names in its help."""
    with contextlib.redirect_stdout(io.StringIO()) as out, contextlib.suppress(SystemExit):
        main([*words, "--help"])
    return set(re.findall(r"(?<![\w-])--[a-z]+(?:-[a-z]+)*", out.getvalue()))


def test_every_verb_and_action_is_completed() -> None:
    assert set(verbs.VERBS) & completed("") == set(verbs.LISTED)
    assert set(config.ACTIONS) <= completed("config", "")
    assert set(node.ACTIONS) <= completed("node", "")
    assert set(hooks.ACTIONS) <= completed("hooks", "")
    assert set(vm.ACTIONS) <= completed("vm", "")
    assert completed("st") == {"status"}


@pytest.mark.parametrize("words", [("status",), ("vm", "migrate"), ("fence", "agent", "add")])
def test_every_option_is_completed(words: tuple[str, ...]) -> None:
    assert {word for word in completed(*words, "") if word.startswith("--")} == options(*words)


def test_options_before_a_verb_are_passed_over() -> None:
    assert completed("--config", "/x", "node", "re") == {"remove"}


def test_versions_nodes_and_values_are_completed() -> None:
    assert {"2", "3"} <= completed("config", "revert", "")
    assert {"7", "13"} <= completed("node", "remove", "")
    assert completed("kill", "13", "n") == {"n7"}
    assert completed("node", "edit", "7", "--replication", "") == {"on", "off"}
    assert completed("node", "add", "--name", "") == set()
    assert {"web", "db"} <= completed("vm", "stop", "")
    assert "name" not in completed("vm", "stop", "")
    assert (
        completed("vm", "start", "web", "--on", "")
        == completed("drain", "") - {"--config", *options("drain")}
        == {"7", "n7", "13"}
    )
    assert completed("maintenance", "7", "") >= {"on", "off"}
    assert completed("plan", "--lose", "") == completed("fence", "--test", "") == {"7", "n7", "13"}


NAMES = ("My VM", "Büro 2", "a/b", "O'Brien", 'say "no" 2', "-dash", "日本 1", "$x", "web")


def entered(words: str, directory: Path) -> list[str]:
    """Type words and the Tab key in an interactive bash, and return the arguments that the program gets."""
    rc = directory / "rc"
    names = " ".join(map(shlex.quote, NAMES))
    rc.write_text(f"""PS1=
corolistener() {{
    if [ "$*" = "vm list --names" ]; then printf '%s\\n' {names}; else printf '%s\\0' "$@" >{directory}/arguments; fi
}}
source {CONF}/bash-completion/corolistener
""")
    ours, theirs = pty.openpty()
    environment = {**os.environ, "LC_ALL": "C.UTF-8", "TERM": "dumb", "INPUTRC": "/dev/null"}
    command = ["bash", "--noprofile", "--rcfile", str(rc), "-i"]
    shell = subprocess.Popen(
        command, stdin=theirs, stdout=theirs, stderr=theirs, start_new_session=True, env=environment, cwd=directory
    )
    os.close(theirs)
    os.write(ours, f"corolistener {words}\t\nexit\n".encode())
    with contextlib.suppress(OSError):  # EIO: the shell has ended
        while os.read(ours, 65536):
            pass
    os.close(ours)
    shell.wait(60)
    return (directory / "arguments").read_text(encoding="utf-8").split("\0")[:-1]


@pytest.mark.parametrize(
    ("typed", "name"),
    [
        *(("My", "My VM"), ("My\\ ", "My VM"), ("'My V", "My VM"), ('"My', "My VM")),
        *(("B", "Büro 2"), ("a", "a/b"), ("O", "O'Brien"), ("'O", "O'Brien"), ("s", 'say "no" 2'), ('"s', 'say "no" 2')),
        *(("日", "日本 1"), ('"$', "$x"), ("w", "web")),
    ],
)
def test_a_completed_name_is_quoted_as_the_shell_needs_it(tmp_path: Path, typed: str, name: str) -> None:
    (tmp_path / "web").mkdir()
    assert entered(f"vm show {typed}", tmp_path) == ["vm", "show", name]


def test_a_completed_name_with_a_dash_has_two_dashes_before_it(tmp_path: Path) -> None:
    assert entered("vm show -d", tmp_path) == entered("vm show -- -", tmp_path) == ["vm", "show", "--", "-dash"]


def test_files_are_completed_where_a_file_is_meant(tmp_path: Path) -> None:
    (tmp_path / "corosync.new").touch()
    assert completed("config", "push", f"{tmp_path}/coro") == {f"{tmp_path}/corosync.new"}
    assert completed("--config", f"{tmp_path}/coro") == {f"{tmp_path}/corosync.new"}


EXAMPLES = ("corosync.conf.example", "corosync.conf.tuned.example")


@pytest.mark.parametrize("example", EXAMPLES)
def test_an_example_of_corosync_conf_has_no_mistakes(example: str) -> None:
    document = parse((CONF / example).read_bytes())
    assert [each for each in problems(document) if each.severity is not Severity.INFO] == []
    facts = read_facts(document)
    assert [(each.nodeid, each.prio, each.replication) for each in facts.nodes] == [
        (2, 99, True),
        (4, 100, True),
        (8, 98, True),
    ]
    assert facts.ports == (1500,)


@pytest.mark.parametrize("example", EXAMPLES)
@pytest.mark.parametrize("links", [1, 2, 3])
def test_a_first_file_has_the_examples_timers_on_every_link(example: str, links: int) -> None:
    addresses = [f"10.{link}.0.1" for link in range(links)]
    document = parse(first_file((CONF / example).read_bytes(), "lab", "a", addresses, "corosync.conf"))
    timeouts = {each.get("linknumber"): each.get("knet_ping_timeout") for each in document.sections("totem.interface")}
    assert timeouts == dict.fromkeys(map(str, range(links)), timeouts["0"])
    assert [each for each in problems(document) if each.severity is not Severity.INFO and each.code != "two-node"] == []


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("nodeid:", "ring1_addr: LINK\nnodeid:", "knet_ping_interval to 200 in totem.interface, for link 1"),
        ("link_mode: active", "", ""),
        ("link_mode: active|nodeid:", "|ring1_addr: LINK\nnodeid:", "up to 700 ms to switch to another link"),
        ("knet_ping_timeout: 500", "knet_ping_timeout: 300", "for link 0"),
        ("token: 250", "token: 250\nconsensus: 120", "below the token's 250 ms"),
        ("token: 250", "token: 80", "too short for 4 retransmits"),
    ],
)
def test_edits_that_spoil_the_tuned_timers_are_reported(old: str, new: str, words: str) -> None:
    text = (CONF / "corosync.conf.tuned.example").read_text()
    for before, after in zip(old.split("|"), new.split("|"), strict=True):
        text = text.replace(f"\t{before}", f"\t{after}")
    for number in range(3):
        text = text.replace("LINK", f"10.1.0.{number + 1}", 1)
    said = " ".join(str(each) for each in problems(parse(text.encode())) if each.severity is not Severity.INFO)
    assert words in said
    assert bool(words) == bool(said)


def test_the_tuned_example_has_the_timers_that_the_lab_measures_with() -> None:
    document = parse((CONF / "corosync.conf.tuned.example").read_bytes())
    keys = {"token": "token", "coefficient": "token_coefficient"}
    keys |= {name: f"interface.{name}" for name in ("knet_ping_interval", "knet_ping_timeout")}
    found = {name: document.integer(f"totem.{key}") for name, key in keys.items()}
    assert found == TUNED


@pytest.mark.parametrize("example", EXAMPLES)
def test_corosync_itself_accepts_an_example(tmp_path: Path, example: str) -> None:
    if reason := cannot():
        pytest.skip(f"no lab here: {reason}")
    (tmp_path / "authkey").write_bytes(b"k" * 256)
    text = (CONF / example).read_text()
    (tmp_path / "corosync.conf").write_text(text.replace("totem {", f"totem {{\n\tkeyfile: {tmp_path}/authkey", 1))
    script = f"ip link set lo up; ip addr add 172.31.223.46/24 dev lo; corosync -t -c {tmp_path}/corosync.conf"
    done = subprocess.run(["unshare", "-n", "sh", "-ec", script], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("unit", ["corolistener.service", "corosync.service"])
def test_systemd_understands_the_units(tmp_path: Path, unit: str) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("no systemd-analyze here")
    text = (CONF / "corolistener.service").read_text().replace("=corolistener ", "=/bin/true ")
    (tmp_path / "corolistener.service").write_text(text)
    (tmp_path / "corosync.service").write_text("[Service]\nType=notify\nExecStart=/bin/true\n")
    shutil.copytree(CONF / "corosync.service.d", tmp_path / "corosync.service.d")
    command = ["systemd-analyze", "verify", "--man=no", str(tmp_path / unit)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert str(tmp_path.name) not in done.stderr
    assert "corolistener" not in done.stderr
    assert done.returncode == 0, done.stderr
