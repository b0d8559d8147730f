"""Reads PostgreSQL's timeline history files, and marks our promotions in them.

A promotion copies the history file of the parent timeline, comments included, and appends one line. So a comment that we append
to the parent's file becomes a part of the new history in one step, and reaches every standby with it.

Timeline numbers do not order promotions: two servers can choose the same number, even at the same position. So the comment has
a term from the cluster's epoch, and a random tag. A standby gets it before the first byte of the timeline, so a promotion need
not wait for a commit of the ledger.
"""

import os
import re

from corolistener.core.model.databases import Branch, History
from corolistener.integrations.postgresql.directory import Directory, list_directory, read_text_or_empty

MARK = re.compile(r"# corolistener term (\d{1,18}) tag (\w{1,32})")
SWITCH = re.compile(r"\s*(\d+)\s+([0-9A-F]+/[0-9A-F]+)")
SEGMENT = re.compile(r"[0-9A-F]{24}")


def parse_lsn(lsn: str | None) -> int:
    """Convert PostgreSQL's notation of a position, two hexadecimal numbers, to bytes. NULL is 0."""
    high, low = (lsn or "0/0").split("/")
    return int(high, 16) << 32 | int(low, 16)


def format_lsn(at: int) -> str:
    return f"{at >> 32:X}/{at & 0xFFFFFFFF:X}"


def parse_history(text: str, timeline: int) -> History:
    """Return the history that the file of `timeline` describes. Each line has a parent and the position where it ended."""
    branches = list[Branch]()
    begins = 0
    term = 0
    tag = ""
    mark = None
    for line in text.splitlines():
        if switch := SWITCH.match(line):
            branches.append(Branch(int(switch[1]), begins, term, tag))
            begins = parse_lsn(switch[2])
            term, tag = (int(mark[1]), mark[2]) if mark else (term, "")
            mark = None
        mark = MARK.fullmatch(line) or mark
    return (*branches, Branch(timeline, begins, term, tag))


def _history_file_path(data: Directory, timeline: int) -> str:
    return data.path_inside("pg_wal", f"{timeline:08X}.history")


def read_history_from_disk(data: Directory) -> History:
    """Return the history of a server that does not answer. It ends in the newest timeline of which the server has WAL."""
    timeline = max(
        (int(name[:8], 16) for name in list_directory(data.path_inside("pg_wal")) if SEGMENT.fullmatch(name)), default=0
    )
    return parse_history(read_text_or_empty(_history_file_path(data, timeline)), timeline) if timeline else ()


def tag_next_promotion(data: Directory, parent: int, term: int) -> None:
    """Give the next promotion from the timeline `parent` this term, and a random tag."""
    text = read_text_or_empty(_history_file_path(data, parent))
    # PostgreSQL needs the parent's file after a crash, so only a new file may skip the flush.
    data.write_atomically(
        _history_file_path(data, parent), f"{text}\n# corolistener term {term} tag {os.urandom(6).hex()}\n", durable=bool(text)
    )
