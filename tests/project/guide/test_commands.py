"""Each command of the guide works on both clusters of the README, does what its page says, and prints what the page shows."""

import contextlib
import io
import re
import shlex
import traceback
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

import pytest
from lab import manual
from lab.typist import translated
from searches.sequences.play import forked

from corolistener.cli import main
from corolistener.cli.common import listing, waiting
from corolistener.cli.mirror import following
from corolistener.daemon.requests import operators
from corolistener.effects.mirror import names

from . import pages
from .clusters import CLUSTERS, MIRRORED, Desk, Site
from .pages import Command
from .situations import NOT_PLAYED, ON_REAL_MACHINES, SITUATIONS, Situation

SETTINGS = """
[cluster]
corosync_conf = "{root}/corosync.conf"
key_file = "{root}/key"
[paths]
run = "{root}/run"
[store]
url = "sqlite:///{root}/store.db"
"""
VM_NAMES = {"db": "web", "www": "web"}
TO_SIMULATOR = VM_NAMES | {"mirror remove db": "mirror remove data", "192.0.2": "172.31.224"}
TO_PAGE = {"VMmanager": "lab", "172.31.224": "192.0.2"}
CHANGES_THIS_MACHINE = r"# corolistener (init|join|import|leave|hooks install|config (pull|keygen(?! --rotate)))"
"""These commands write to /etc without a daemon, so the simulator cannot stand in for their host."""
READS_HISTORY = "# corolistener (events|incident|top|why)"


def first_match(command: Command, patterns: dict) -> str | None:
    return next(filter(command.matches, patterns), None)


def is_simulated(command: Command) -> bool:
    return command.line.startswith(f"{pages.PROGRAM} ") and first_match(command, NOT_PLAYED | ON_REAL_MACHINES) is None


def situation_of(command: Command) -> Situation:
    return SITUATIONS.get(first_match(command, SITUATIONS), Situation())


def cases() -> list:
    """Return the cases. Pages that have the same command in the same situation share one."""
    found = {}
    for command in filter(is_simulated, pages.commands()):
        situation = situation_of(command)
        for cluster in [situation.only] if situation.only else CLUSTERS:
            case = pytest.param(command, cluster, id=f"{cluster}: {command}")
            found.setdefault((command._replace(page=""), situation, cluster), case)
    return list(found.values())


def without_amounts(text: str) -> str:
    """The simulator has its own sizes, times and counters, and the mirrored cluster has a node more."""
    without_units = re.sub(r" [MG]iB\b", "", text)
    return re.sub(r"\b\d+( min \d+)?(\.\d+)?( m?s\b)?", "0", without_units)


class Result(NamedTuple):
    """The exit status and the output of a command, and `Site.machines` before and after it."""

    status: int
    output: str
    before: str
    after: str


healthy_site = cache(Site)


def type_command(site: Site | None, command: Command, cluster: str, root: Path) -> Result:
    """Bring the situation about, and type the command. This spoils the site, so it runs in a forked process."""
    situation = situation_of(command)
    site = site or Site(cluster, situation.home, root / "store.db")
    site.play(situation.story)
    before = site.machines()
    furthest = "n3" if cluster == MIRRORED else "n1"
    desk = Desk(site, command.host or situation.host or furthest)
    waiting.time = following.time = desk
    operators.now = lambda: desk.node.daemon.now()  # this machine's uptime may be behind the simulated one
    listing.PATIENCE_S = 60
    names.device = lambda slot: str(root / "device")
    settings = root / "corolistener.toml"
    settings.write_text(SETTINGS.format(root=root))
    if command.matches("# corolistener node "):  # other verbs would ask the addresses in this file
        (root / "corosync.conf").write_bytes(site.teller.w.machines[desk.node.me].disk.load()[1])
    _, *words = shlex.split(translated(pages.fill_in(command.line), TO_SIMULATOR))
    if situation.asks:
        words.append("--yes")
    output = io.StringIO()
    with desk.open(root / "run"), contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
        status = main(["--config", str(settings), *words])
    site.play("advance 2s")
    site.await_machines(situation.then)
    assert not site.teller.vm_world.executions.twice
    return Result(status, translated(output.getvalue(), TO_PAGE), before, site.machines())


def result_or_traceback(*arguments) -> Result | str:
    try:
        return type_command(*arguments)
    except (Exception, SystemExit):  # noqa: BLE001 - a forked process would end without a word
        return traceback.format_exc()


@pytest.mark.parametrize(("command", "cluster"), cases())
def test_a_command(command: Command, cluster: str, tmp_path: Path) -> None:
    assert not command.matches(CHANGES_THIS_MACHINE), "name its test in ON_REAL_MACHINES of situations.py"
    situation = situation_of(command)
    site = None if command.matches(READS_HISTORY) else healthy_site(cluster, situation.home)
    result = forked(partial(result_or_traceback, site, command, cluster, tmp_path))
    assert isinstance(result, Result), result
    print(result.output)

    assert result.status == 0
    if situation.then:
        assert re.search(situation.then, result.after, re.DOTALL)
    else:
        assert result.after == result.before
    shown = [without_amounts(translated(line, VM_NAMES)) for line in command.shown]
    if not situation.exact:
        shown = [f"...{code}" for code in re.findall(r"\[[a-z-]+\]", "\n".join(shown))[:1]]
    assert manual.lacking(shown, without_amounts(result.output)) == []


def test_every_command_is_played_or_has_a_reason() -> None:
    others = [each for each in pages.commands() if not is_simulated(each)]
    assert [str(each) for each in others if first_match(each, NOT_PLAYED | ON_REAL_MACHINES) is None] == []


def test_every_entry_has_a_command() -> None:
    simulated = filter(is_simulated, pages.commands())
    used = {first_match(each, SITUATIONS) for each in simulated}
    used |= {first_match(each, NOT_PLAYED | ON_REAL_MACHINES) for each in pages.commands()}
    assert [pattern for pattern in SITUATIONS | NOT_PLAYED | ON_REAL_MACHINES if pattern not in used] == []
    assert [file for file in ON_REAL_MACHINES.values() if not (manual.TOP / "tests" / file).is_file()] == []
