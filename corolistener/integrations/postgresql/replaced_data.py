"""Keeps replaced data in DIRECTORY.kept/TIME until an operator removes it.

Each set has `data`, with its WAL, one directory for each tablespace, and `about.json`. No link in it leads to the live data.
"""

import json
import os
import re
import shutil
import time
from typing import NamedTuple

from corolistener.core.model.sizes import format_bytes
from corolistener.integrations.postgresql.contract import Failure, log_line
from corolistener.integrations.postgresql.directory import Directory, fsync_path, list_directory, read_text_or_empty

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


def data_directories(data: Directory) -> dict[str, str]:
    """Return the directories that hold the data, by their name in a set. A tablespace may share its location with others."""
    found = {"data": os.path.realpath(data.path)}
    if os.path.islink(data.path_inside("pg_wal")):
        found["data/pg_wal"] = os.path.realpath(data.path_inside("pg_wal"))
    for oid in list_directory(data.path_inside("pg_tblspc")):
        link = data.path_inside("pg_tblspc", oid)
        for name in list_directory(link) if os.path.islink(link) else ():
            if name.startswith(f"PG_{data.version}_"):
                found[f"tablespace-{oid}/{name}"] = os.path.join(os.path.realpath(link), name)
    return found


def total_file_bytes(path: str) -> int:
    total = 0
    for parent, _, names in os.walk(path):
        for name in names:
            try:
                total += os.lstat(os.path.join(parent, name)).st_size
            except FileNotFoundError:
                continue  # the server still runs
    return total


def require_room_for_backup(data: Directory) -> None:
    """Raise Failure unless the disk can hold the data twice."""
    root = data.path_beside("kept")
    data.ensure_owned_directory(root)
    shutil.rmtree(os.path.join(root, UNFINISHED), ignore_errors=True)
    needed = sum(map(total_file_bytes, data_directories(data).values())) + RESERVE
    free = shutil.disk_usage(root).free
    if free < needed:
        raise Failure(
            f"the data must be replaced, but keeping it needs {format_bytes(needed)} in {root}, "
            f"and {format_bytes(free)} are free: make room"
            " (`corolistener database kept`), or make that directory a link to another disk"
        )


def back_up_data(data: Directory, loss: Loss, why: str, in_place: bool) -> None:
    """Keep the data of a stopped server, and mark the directory as unusable.

    `in_place`: the files will be changed, not removed, so hard links would not preserve them.
    """
    target = os.path.join(data.path_beside("kept"), UNFINISHED)

    def link_or_copy(source: str, destination: str) -> None:
        try:
            shutil.copy2(source, destination) if in_place else os.link(source, destination)
        except OSError:
            shutil.copy2(source, destination)

    try:
        for name, source in data_directories(data).items():
            destination = os.path.join(target, name)
            if os.path.islink(destination):
                os.unlink(destination)
            shutil.copytree(
                source, destination, symlinks=True, copy_function=link_or_copy, ignore=shutil.ignore_patterns("lost+found")
            )
        for oid in list_directory(data.path_inside("pg_tblspc")):
            if os.path.islink(link := os.path.join(target, "data/pg_tblspc", oid)):
                os.unlink(link)
                os.symlink(f"../../tablespace-{oid}", link)
        data.write_atomically(
            os.path.join(target, "about.json"), json.dumps({"transactions": loss.transactions, "why": why}) + "\n"
        )
    except OSError as error:
        shutil.rmtree(target, ignore_errors=True)
        raise Failure(f"the data cannot be kept in {target}, so it is not replaced: {str(error)[:300]}") from None
    _fsync_tree(target)
    data.write_marker("rewinding", durable=True)
    finalize_backup(data)


def _fsync_tree(path: str) -> None:
    for parent, _, names in os.walk(path):
        for each in (*(os.path.join(parent, name) for name in names), parent):
            if not os.path.islink(each):
                fsync_path(each)


def finalize_backup(data: Directory) -> None:
    """Give a complete set its name. Until the live data is marked, a server could still change files that the set shares."""
    root = data.path_beside("kept")
    if not os.path.exists(os.path.join(root, UNFINISHED, "about.json")):
        return
    stamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    name = next(
        each for each in (stamp, *(f"{stamp}-{number}" for number in range(2, 1000))) if each not in list_directory(root)
    )
    os.rename(os.path.join(root, UNFINISHED), os.path.join(root, name))
    fsync_path(root)
    found = _read_backup_info(root, name)
    log_line(f"kept transactions={'unknown' if found.transactions is None else found.transactions} path={found.path}")


def list_backups(data: Directory) -> list[Kept]:
    """Return the sets, oldest first."""
    root = data.path_beside("kept")
    found = [_read_backup_info(root, name) for name in list_directory(root) if NAME.fullmatch(name)]
    if data.has_marker("before-copy"):
        found.insert(0, Kept("before-copy", data.path_beside("before-copy"), None, "an earlier release made a new copy"))
    return found


def _read_backup_info(root: str, name: str) -> Kept:
    path = os.path.join(root, name)
    try:
        about = json.loads(read_text_or_empty(os.path.join(path, "about.json")))
        return Kept(name, path, None if about["transactions"] is None else int(about["transactions"]), str(about["why"]))
    except (ValueError, KeyError, TypeError):
        return Kept(name, path, None, "")
