"""Arguments that the command line accepts, and the one-line error for all others."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from support.broken_programs import FILTERS, break_programs, in_each_way

import corolistener
from corolistener.cli import verbs
from unit.daemon.serving import Told

from .conftest import Type

PROGRAM = Path(sys.executable).with_name("corolistener")
"""The installed program, as scripts/setup installs it."""


@pytest.mark.parametrize(
    ("words", "line"),
    [
        ([], "a verb is missing: `corolistener --help` lists the verbs"),
        (["statsu"], "unknown verb 'statsu'; did you mean 'status'?"),
        (["xyzzy"], "unknown verb 'xyzzy'; `corolistener --help` lists the verbs"),
        (["--jsno"], "unknown option '--jsno'; did you mean '--json'?"),
        (["-x"], "unknown option '-x'; see `corolistener --help`\n"),
        (["status", "--jso"], "unknown option '--jso'; did you mean '--json'?"),
        (["status", "now"], "unknown word 'now'"),
        (["config", "pish"], "unknown verb 'pish'; did you mean 'push'?"),
        (["config"], "the following arguments are required: show|diff|log|pull|push|revert|keygen"),
        (["config", "revert", "x"], "argument VERSION: expected a whole number"),
        (["node", "add", "10.0.0.1", "--nmae", "d"], "unknown option '--nmae'; did you mean '--name'?"),
        (["node", "add"], "the following arguments are required: ADDRESS"),
        (["node", "add", "10.0.0.1", "here"], "argument ADDRESS: expected an IPv4 or IPv6 address, found 'here'"),
        (["node", "add", "10.0.0.1", "10.0.0.1"], "10.0.0.1 is given twice"),
        (["node", "add", "10.0.0.1", "10.0.0.2", "--name", "a", "--id", "4"], "--id and --name are for one node, not for 2: "),
        (["node", "add", "here"], "argument ADDRESS: expected an IPv4 or IPv6 address, found 'here'"),
        (["node", "edit", "4", "--priority", "-1"], "argument --priority: expected"),
        (["node", "edit", "4", "--replication", "of"], "unknown --replication 'of'; did you mean 'off'?"),
        (["-l", "status"], "-l takes no verb: 'status'"),
        (["-l", "--jsn"], "unknown option '--jsn'; did you mean '--json'?"),
        (["--json"], "--json must be used with -l"),
        (["--config"], "argument --config: expected one argument"),
        (["vm", "start", "x", "--wait", "--no-wait"], "argument --no-wait: not allowed with argument --wait"),
        (["vm", "start", "x", "--no-wait", "--timeout", "3"], "argument --timeout: not allowed with argument --no-wait"),
        (["vm", "migrate", "x", "--to", "a", "--to=b"], "--to is given twice"),
        (["vm", "set", "x", "--nodes", "any,a"], "argument --nodes: expected either a list of nodes"),
        (["vm", "set", "x", "--nodes", ","], "argument --nodes: expected nodes"),
        (["plan", "--lose", ""], "argument --lose: expected nodes"),
        (["drain", "a", "--dry-run", "--timeout", "3"], "argument --timeout: not allowed with argument --dry-run"),
        (["fence", "--test", "a", "--no-wait"], "argument --no-wait: not allowed with argument --test"),
        (["simulate", "story", "--vms", "3"], "argument --vms: not allowed with argument FILE"),
    ],
)
def test_what_is_not_understood_exits_2_with_one_line(typed: Type, words: list[str], line: str) -> None:
    got = typed(*words, config=False)
    assert (got.status, got.out, got.err.count("\n")) == (2, "", 1)
    assert got.err.startswith("corolistener: " + line)


def test_version_and_help(typed: Type) -> None:
    assert typed("--version", config=False)[:2] == (0, f"corolistener {corolistener.__version__}\n")
    got = typed("--help", config=False)
    assert got.status == 0
    verb_list = got.out.partition("Each verb accepts --help.")[2]
    titles = [line for line in verb_list.splitlines() if line.endswith(":")]
    assert titles == ["everyday:", "set-up:", "planned work:", "trouble:", "from other systems:"]
    listed = [line.split()[0] for line in verb_list.splitlines() if line.startswith("  ")]
    assert sorted([*listed, "run", "keeper", "let-go", "hold-lock"]) == sorted(verbs.VERBS)


@pytest.mark.parametrize("verb", sorted(set(verbs.VERBS) - {"replay"}))
def test_every_verb_is_there_and_knows_help(typed: Type, verb: str) -> None:
    got = typed(verb, "--help", config=False)
    assert (got.status, got.err) == (0, "")
    assert got.out.startswith(f"usage: corolistener {verb} ")


@pytest.mark.parametrize("before", [True, False])
def test_the_settings_may_be_named_anywhere(typed: Type, root: Path, before: bool) -> None:
    (root / "corosync.conf").write_text("totem {\n}\n")
    config = ["--config", str(root / "corolistener.toml")]
    words = [*config, "config", "show"] if before else ["config", "show", *config]
    assert typed(*words, config=False) == (0, "totem {\n}\n", "")


def test_settings_that_cannot_be_used_exit_78(typed: Type, root: Path) -> None:
    (root / "corolistener.toml").write_text("[cloud]\nip = 3\n")
    got = typed("status")
    assert (got.status, got.out, got.err.count("\n")) == (78, "", 1)
    assert "corolistener.toml:2: cloud.ip: expected" in got.err


def test_no_daemon_exits_1(typed: Type, root: Path) -> None:
    (root / "key").touch()
    got = typed("status")
    assert (got.status, got.out, got.err.count("\n")) == (1, "", 1)
    assert "systemctl start corolistener" in got.err


def test_prepare_restart(typed: Type, daemon: Told) -> None:
    async def answer(verb: str, *_: object) -> dict[str, object]:
        return {"restart_ms": 5000}

    daemon.answer = answer
    got = typed("prepare-restart")
    assert (got.status, daemon.asked) == (0, [("prepare-restart", {})])
    assert "5000 ms" in got.out


@pytest.mark.parametrize("words", [["check"], ["-l"], ["fence", "--test", "n3"]])
def test_ctrl_c_is_quiet_at_any_moment(root: Path, daemon: Told, words: list[str]) -> None:
    """Send SIGINT after increasing delays, in steps of 12 ms, to cover the time from interpreter startup to exit."""
    command = ["env", "--default-signal=INT", str(PROGRAM), "--config", str(root / "corolistener.toml"), *words]
    for step in range(25):
        process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
        time.sleep(step * 0.012)
        process.send_signal(signal.SIGINT)
        _, err = process.communicate(timeout=60)
        # Normal error messages are allowed on stderr, but a traceback is not.
        assert all(line.startswith("corolistener: ") for line in err.splitlines()), f"after {step} steps: {err}"


@in_each_way
def test_the_program_starts_with_an_env_that_cannot_block_signals(tmp_path: Path, status: int) -> None:
    environment = {"PATH": break_programs(tmp_path, FILTERS, status)}
    done = subprocess.run([PROGRAM, "--version"], env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout.split()[:1], done.stderr) == (0, ["corolistener"], "")


def test_ctrl_c_while_a_class_is_created_is_quiet() -> None:
    class Field:
        def __set_name__(self, owner, name):
            raise KeyboardInterrupt

    assert verbs.run_and_report_errors(lambda: type("Record", (), {"at": Field()})) == 130


def test_ctrl_c_in_a_destructor_ends_the_program() -> None:
    """Exceptions cannot propagate from a destructor. By default, Python would print a traceback and continue."""
    code = """
import signal
from corolistener.cli.verbs import interruptible
class Last:
    def __del__(self): signal.raise_signal(signal.SIGINT)
signal.signal(signal.SIGINT, signal.SIG_DFL)
with interruptible():
    Last()
    print("goes on")
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (-signal.SIGINT, "", "")


def test_a_closed_standard_output_is_no_error(root: Path, daemon: Told) -> None:
    (root / "corosync.conf").write_text("totem {\n}\n")
    for words in ("-l", "status", "config log", "--help"):
        line = f"{PROGRAM} --config {root / 'corolistener.toml'} {words} >&-"
        assert subprocess.run(["sh", "-c", line], capture_output=True, text=True, check=False).stderr == ""


@pytest.mark.parametrize("words", [["-l", "--json"], ["status"], ["check"]])
def test_a_reader_that_has_seen_enough_is_no_error_message(root: Path, daemon: Told, words: list[str]) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    command = [sys.executable, "-m", "corolistener", "--config", str(root / "corolistener.toml"), *words]
    done = subprocess.run(command, stdout=writing, stderr=subprocess.PIPE, text=True, timeout=60, check=False)
    os.close(writing)
    assert done.stderr == ""
