"""The tables of performance.md and README.md, which are generated from the data file. Their text is written by hand."""

import fcntl
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from lab.machine import CHECKOUT

from bench import migrations, place, waits
from bench.figures import Row
from bench.headlines import AT_REST, CPU, HEADLINES, LAUNCH, POWER_LOSS, RECIPE, RUNS, TEN_VMS, WAKE_UPS
from bench.peers import OURS, PACEMAKER
from bench.place import Run

Runs = Mapping[str, Run]
Key = tuple[str, str]
"""A part, and the name of one of its figures."""

PAGE, README = "docs/reference/performance.md", "README.md"
LEAST_ROUNDS = 5
"""AT_REST is exempt: its figures are means over one long period."""

PROGRAMS = (OURS, PACEMAKER)
OF_RECIPE = (RECIPE, LAUNCH)
COMPARED = tuple((part, what) for part, names in HEADLINES.items() if part != RECIPE for what in names)
IN_README = (
    (POWER_LOSS, f"{RUNS}, defaults"),
    (POWER_LOSS, f"{RUNS}, tuned"),
    *((AT_REST, what) for what in HEADLINES[AT_REST]),
)
DETAILS = ((AT_REST, f"{CPU}, of which corosync, {TEN_VMS}"), (AT_REST, f"{WAKE_UPS}, {TEN_VMS}"))
MOVES = tuple(("vms/migrations", what) for what in (migrations.MIGRATE, migrations.PAUSE, migrations.LARGE, migrations.DRAIN))
MOVERS = (OURS, migrations.PLAIN)
WRITES = (("storage/mirror-writes", "time of a random write"),)
DEVICES = ("mirror", "plain volume")
WAITS = tuple(("vms/waits", what) for what in waits.SHOWN)
SIZES = (f"{waits.FEW} VMs", f"{waits.MANY} VMs")
SHOWN = (
    OF_RECIPE,
    *((part, f"{what}: {program}") for part, what in (*COMPARED, *DETAILS) for program in PROGRAMS),
    *((part, f"{what}: {mover}") for part, what in MOVES for mover in MOVERS),
    *((part, f"{what}: {device}") for part, what in WRITES for device in DEVICES),
    *((part, f"{what}: {size}") for part, what in WAITS for size in SIZES),
)


class RefusedError(Exception):
    """A run lacks a figure that the page shows, or has too few rounds for it."""


def find(runs: Runs, key: Key) -> Row | None:
    """Return a recorded figure, or None if it is missing or has too few rounds for a page."""
    part, name = key
    least = 1 if part == AT_REST else LEAST_ROUNDS
    rows = runs[part].figures if part in runs else []
    return next((row for row in rows if row.name == name and int(row.n) >= least), None)


def _table(heads: Sequence[str], rows: Sequence[Sequence[str]], numbers: range) -> str:
    rule = ["---:" if at in numbers else "---" for at in range(len(heads))]
    return "".join(f"| {' | '.join(row)} |\n" for row in (heads, rule, *rows))


def compared(runs: Runs, wanted: Sequence[Key], sides: tuple[str, str] = PROGRAMS) -> str:
    """Return the medians, with a column for each of two sides."""
    rows = []
    for part, what in wanted:
        ours, theirs = (find(runs, (part, f"{what}: {side}")) for side in sides)
        if ours and theirs:
            rows.append([f"{what} ({ours.unit})", ours.median, theirs.median])
    return _table(["", *sides], rows, range(1, 3))


def listed(runs: Runs, key: Key) -> str:
    """Return a figure with its range."""
    row = find(runs, key)
    cells = [row.name, f"{row.median} {row.unit}", f"{row.min} to {row.max}"] if row else [key[1], "not measured", ""]
    return _table(["figure", "median", "range"], [cells], range(1, 3))


def origins(runs: Runs) -> str:
    """Return where the shown figures come from. Parts of one commit share a row."""
    parts: dict[tuple[str, str], list[str]] = {}
    for part in dict.fromkeys(key[0] for key in SHOWN if find(runs, key)):
        parts.setdefault((runs[part].machine, runs[part].commit), []).append(part)
    rows, above = [], ""
    for (machine, commit), names in parts.items():
        rows.append([", ".join(f"`{name}`" for name in names), commit, "the same" if machine == above else machine])
        above = machine
    return _table(["parts", "commit", "machine"], rows, range(0))


def put(text: str, heading: str, table: str) -> str:
    """Return the page with this table in place of the first one in the section `heading`."""
    old = re.search(rf"^##+ {heading}\n(?:(?![|#]).*\n)*((?:\|.*\n)+)", text, re.MULTILINE)
    assert old, f"no table in the section {heading!r}"
    return text[: old.start(1)] + table + text[old.end(1) :]


def rendered(runs: Runs, top: Path = CHECKOUT) -> Iterator[tuple[Path, str]]:
    """Yield each page, and its text with the tables of these runs."""
    page = {
        "A failover": listed(runs, OF_RECIPE),
        "Against Pacemaker": compared(runs, (*COMPARED, *DETAILS)),
        "Migrations": compared(runs, MOVES, MOVERS),
        "Writes to a mirror": compared(runs, WRITES, DEVICES),
        "Commands and pages": compared(runs, WAITS, SIZES),
        "Measure it yourself": origins(runs),
    }
    readme = {"Figures": compared(runs, IN_README)}
    for name, tables in ((PAGE, page), (README, readme)):
        text = (top / name).read_text(encoding="utf-8")
        for heading, table in tables.items():
            text = put(text, heading, table)
        yield top / name, text


def record(new: Runs, top: Path = CHECKOUT) -> None:
    """Replace the runs of these parts in the data file, and rewrite the tables.

    Raises RefusedError, and then changes nothing.
    """
    if lacking := [key[1] for key in SHOWN if key[0] in new and not find(new, key)]:
        raise RefusedError(f"not recorded: {PAGE} needs {LEAST_ROUNDS} rounds of: {'; '.join(lacking)}")
    with (top / place.DATA).open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # racks mostly wait, so two benches may run side by side
        runs = {**place.read(top), **new}
        place.write(runs, top)
        for path, text in rendered(runs, top):
            path.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    record({})
