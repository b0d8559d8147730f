"""Names for property tests. They consist of pieces that mean something to a shell, systemd, XML, TOML or a table of mounts."""

import os

from hypothesis import strategies as st

PRINTABLE = [
    *" -\\%#,;:=$*?[]'\"&<>@._a1ä共🙂",
    " - ",
    "\\040",
    "\\x2d",
    "%n",
    "e\u0301",
    "TMP-",
    "TMP2-",
    ".lock",
    ".new",
    ".xml",
]
BLANKS = [*"\t\n\r\v\f\x1c\x85\xa0\u2028\u3000"]
NOT_UTF8 = [os.fsdecode(b"\xe4"), os.fsdecode(b"\xff")]


def _names(pieces):
    return st.lists(pieces, min_size=1, max_size=8).map("".join).filter(lambda name: name not in (".", ".."))


printable_names = _names(st.sampled_from(PRINTABLE))
file_names = _names(st.sampled_from(PRINTABLE) | st.sampled_from(BLANKS + NOT_UTF8))


def escaped(name, special=b" \t\n\\"):
    """Return a name as a table of mounts has it."""
    return b"".join(b"\\%03o" % each if each in special else bytes([each]) for each in os.fsencode(name))
