"""The tables of docs/performance.md and README.md, which are generated from the data file. Their text is written by hand."""

import fcntl
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from lab.machine import CHECKOUT

from bench import place, storage, vms
from bench.figures import Row
from bench.headlines import AT_REST, DEFAULTS, HEADLINES, RECIPE
from bench.peers import (
    CPU,
    CUT,
    FALSE,
    FASTEST,
    KEEPALIVED,
    KILL,
    MEMORY,
    OURS,
    PACEMAKER,
    STOP,
    VM,
)
from bench.place import Run

Runs = Mapping[str, Run]
Key = tuple[str, str]
"""A part, and the name of one of its figures."""

PAGE, README = "docs/performance.md", "README.md"
LEAST_ROUNDS = 5
LOAD = "peers/load"
ONE_PERIOD = (LOAD, AT_REST)
"""These parts measure one long period, so they need no rounds."""

ALL, WITH_RING = (OURS, PACEMAKER, KEEPALIVED, FASTEST), (OURS, PACEMAKER)
COMPARED = (
    ("peers/vm", VM, WITH_RING),
    ("peers/address", KILL, ALL),
    ("peers/address", CUT, ALL),
    ("peers/address", STOP, ALL),
    ("peers/rest", MEMORY, ALL),
    ("peers/rest", CPU, ALL),
    ("peers/rest", f"its corosync: {MEMORY}", WITH_RING),
    ("peers/rest", f"its corosync: {CPU}", WITH_RING),
    (LOAD, FALSE.format(seconds=300), ALL),
)
"""The part, the row, and the programs that have a figure in it."""
BY_DEFAULT = tuple((part, what, WITH_RING) for part in (DEFAULTS, AT_REST) for what in HEADLINES[part])
OF_RECIPE = tuple((RECIPE, what) for what in HEADLINES[RECIPE])
MANY_VMS = (
    ("loss", "a node with 300 of 3000 VMs is lost: processor time"),
    ("loss", "a node is lost: 3000 VMs : 300 VMs"),
    ("vms/moves", vms.AGAINST_VIRSH),
    ("vms/suspend", vms.SUSPENDED),
    ("vms/suspend", vms.SUSPENDED_BUSY),
)
OTHERS = (
    ("vms/kill", "node killed, token 1000: SIGKILL → its VM runs elsewhere"),
    ("state", "UEFI and TPM, on the share: SIGKILL → the VM runs elsewhere"),
    ("state", "UEFI and TPM, copied: SIGKILL → the VM runs elsewhere"),
    ("database", "master killed: quorum callback → database writable"),
    ("list", "corolistener -l with a daemon"),
    ("planner", "plan, mixed, 1000 nodes, 100000 VMs, 1000 lost"),
    ("monitor", "web page, 64 nodes, 3000 VMs: first paint"),
)
STORAGES = {title: [(f"storage/{kind}", name) for name in storage.STEPS] for kind, title in storage.KINDS.items()}
SHOWN = (
    *((part, f"{what}: {program}") for part, what, programs in (*BY_DEFAULT, *COMPARED) for program in programs),
    *OF_RECIPE,
    *MANY_VMS,
    *OTHERS,
    *(key for keys in STORAGES.values() for key in keys),
)


class RefusedError(Exception):
    """A run lacks a figure that the page shows, or has too few rounds for it."""


def find(runs: Runs, key: Key) -> Row | None:
    """Return a recorded figure, or None if it is missing or has too few rounds for a page."""
    part, name = key
    least = 1 if part in ONE_PERIOD else LEAST_ROUNDS
    rows = runs[part].figures if part in runs else []
    return next((row for row in rows if row.name == name and int(row.n) >= least), None)


def _table(heads: Sequence[str], rows: Sequence[Sequence[str]], numbers: range) -> str:
    rule = ["---:" if at in numbers else "---" for at in range(len(heads))]
    return "".join(f"| {' | '.join(row)} |\n" for row in (heads, rule, *rows))


def compared(runs: Runs, wanted: Sequence[tuple[str, str, Sequence[str]]], programs: Sequence[str]) -> str:
    """Return the medians, with a column for each program."""
    rows = []
    for part, what, _ in wanted:
        found = [find(runs, (part, f"{what}: {program}")) for program in programs]
        if ours := found[0]:
            rows.append([f"{what} ({ours.unit})", *(each.median if each else "" for each in found)])
    return _table(["", *programs], rows, range(1, len(programs) + 1))


def listed(runs: Runs, keys: Sequence[Key]) -> str:
    """Return a row for each figure, with its range."""
    rows = []
    for key in keys:
        if row := find(runs, key):
            rows.append([row.name, f"{row.median} {row.unit}", f"{row.min} to {row.max}"])
        else:
            rows.append([key[1], "not measured", ""])
    return _table(["figure", "median", "range"], rows, range(1, 3))


def storages(runs: Runs) -> str:
    """Return the medians of each kind of storage that has enough rounds."""
    found = {title: [row.median for key in keys if (row := find(runs, key))] for title, keys in STORAGES.items()}
    rows = [[title, *medians] for title, medians in found.items() if medians]
    return _table(["storage", *storage.STEPS], rows, range(1, len(storage.STEPS) + 1))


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
        "The README's pair": listed(runs, OF_RECIPE),
        "With the default settings": compared(runs, BY_DEFAULT, WITH_RING),
        "Against Pacemaker and keepalived": compared(runs, COMPARED, ALL),
        "Many VMs": listed(runs, MANY_VMS),
        "A failover on real storage": storages(runs),
        "Other figures": listed(runs, OTHERS),
        "Measure it yourself": origins(runs),
    }
    readme = {"Figures": page["The README's pair"], "In the lab": page["With the default settings"]}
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
