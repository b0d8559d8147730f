"""Keeps replaced data in DIRECTORY.kept/TIME until an operator removes it.

Each set has `data`, with its WAL, one directory for each tablespace, and `about.json`. No link in it leads to the live data.
"""

import json
import os
import re
import shutil
import time
from typing import NamedTuple

from corolistener.core.model.databases import format_bytes
from corolistener.integrations.postgresql.contract import Failure, say
from corolistener.integrations.postgresql.directory import Directory, entries, read, sync

UNFINISHED = ".unfinished"
NAME = re.compile(r"\d{8}T\d{6}Z(-\d+)?")
RESERVE = 64 << 20
"""The bytes that must stay free, for the WAL that arrives meanwhile."""


class Loss(NamedTuple):
    """What only this server had. None: unknown."""

    transactions: int | None = 0
    bytes: int | None = 0


class Kept(NamedTuple):
    """One set of replaced data. `transactions`: the commits that only this data has; None if unknown."""

    name: str
    path: str
    transactions: int | None
    why: str


def places(data: Directory) -> dict[str, str]:
    """Return the directories that hold the data, by their name in a set. A tablespace may share its location with others."""
    found = {"data": os.path.realpath(data.path)}
    if os.path.islink(data.inside("pg_wal")):
        found["data/pg_wal"] = os.path.realpath(data.inside("pg_wal"))
    for oid in entries(data.inside("pg_tblspc")):
        link = data.inside("pg_tblspc", oid)
        for name in entries(link) if os.path.islink(link) else ():
            if name.startswith(f"PG_{data.version}_"):
                found[f"tablespace-{oid}/{name}"] = os.path.join(os.path.realpath(link), name)
    return found


def bytes_in(path: str) -> int:
    total = 0
    for parent, _, names in os.walk(path):
        for name in names:
            try:
                total += os.lstat(os.path.join(parent, name)).st_size
            except FileNotFoundError:
                continue  # the server still runs
    return total


def need_room(data: Directory) -> None:
    """Raise Failure unless the disk can hold the data twice."""
    root = data.beside("kept")
    data.make(root)
    shutil.rmtree(os.path.join(root, UNFINISHED), ignore_errors=True)
    needed, free = sum(map(bytes_in, places(data).values())) + RESERVE, shutil.disk_usage(root).free
    if free < needed:
        raise Failure(
            f"the data must be replaced, but keeping it needs {format_bytes(needed)} in {root}, "
            f"and {format_bytes(free)} are free: make room"
            " (`corolistener database kept`), or make that directory a link to another disk"
        )


def keep(data: Directory, loss: Loss, why: str, in_place: bool) -> None:
    """Keep the data of a stopped server, and mark the directory as unusable.

    `in_place`: the files will be changed, not removed, so hard links would not preserve them.
    """
    target = os.path.join(data.beside("kept"), UNFINISHED)

    def copy(source: str, destination: str) -> None:
        try:
            shutil.copy2(source, destination) if in_place else os.link(source, destination)
        except OSError:
            shutil.copy2(source, destination)

    try:
        for name, source in places(data).items():
            destination = os.path.join(target, name)
            if os.path.islink(destination):
                os.unlink(destination)
            shutil.copytree(source, destination, symlinks=True, copy_function=copy, ignore=shutil.ignore_patterns("lost+found"))
        for oid in entries(data.inside("pg_tblspc")):
            if os.path.islink(link := os.path.join(target, "data/pg_tblspc", oid)):
                os.unlink(link)
                os.symlink(f"../../tablespace-{oid}", link)
        data.write(os.path.join(target, "about.json"), json.dumps({"transactions": loss.transactions, "why": why}) + "\n")
    except OSError as error:
        shutil.rmtree(target, ignore_errors=True)
        raise Failure(f"the data cannot be kept in {target}, so it is not replaced: {str(error)[:300]}") from None
    _flush(target)
    data.mark("rewinding", durable=True)
    finish(data)


def _flush(path: str) -> None:
    for parent, _, names in os.walk(path):
        for each in (*(os.path.join(parent, name) for name in names), parent):
            if not os.path.islink(each):
                sync(each)


def finish(data: Directory) -> None:
    """Give a complete set its name. Until the live data is marked, a server could still change files that the set shares."""
    root = data.beside("kept")
    if not os.path.exists(os.path.join(root, UNFINISHED, "about.json")):
        return
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    name = next(each for each in (stamp, *(f"{stamp}-{number}" for number in range(2, 1000))) if each not in entries(root))
    os.rename(os.path.join(root, UNFINISHED), os.path.join(root, name))
    sync(root)
    found = _read(root, name)
    say(f"kept transactions={'unknown' if found.transactions is None else found.transactions} path={found.path}")


def listed(data: Directory) -> list[Kept]:
    """Return the sets, oldest first."""
    root = data.beside("kept")
    found = [_read(root, name) for name in entries(root) if NAME.fullmatch(name)]
    if data.marked("before-copy"):
        found.insert(0, Kept("before-copy", data.beside("before-copy"), None, "an earlier release made a new copy"))
    return found


def _read(root: str, name: str) -> Kept:
    path = os.path.join(root, name)
    try:
        about = json.loads(read(os.path.join(path, "about.json")))
        return Kept(name, path, None if about["transactions"] is None else int(about["transactions"]), str(about["why"]))
    except (ValueError, KeyError, TypeError):
        return Kept(name, path, None, "")
