"""Sizes of disks, as users of qemu-img and lvcreate write them. All units are powers of 1024."""

import argparse
import math
import re
from fractions import Fraction

from corolistener.core.model.mirrors import SIZE_LEAST, SIZE_MOST, SIZE_UNIT

UNITS = {"B": 1, "S": 512, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40, "P": 1 << 50}
SIZE = re.compile(r"([0-9]{1,20}(?:\.[0-9]{1,20})?|\.[0-9]{1,20}) ?([BS]|[KMGTP](?:I?B|I)?)?", re.IGNORECASE | re.ASCII)


def parse_size(text: str) -> int:
    """Return the bytes, rounded up to whole MiB. A small bare number is refused, because lvcreate would read it as MiB."""
    if text.startswith("+"):
        raise argparse.ArgumentTypeError(
            f"give the total size instead of {text!r}, so that a repeated command adds nothing; "
            "`corolistener mirror list` shows the present size"
        )
    found = SIZE.fullmatch(text)
    if found is None or (not found[2] and Fraction(found[1]) < SIZE_LEAST):
        raise argparse.ArgumentTypeError(f"expected a size with a unit, such as 512M, 20G or 1.5T, found {text!r}")
    unit = found[2] or "B"
    size = Fraction(found[1]) * UNITS[unit[0].upper()]
    if not SIZE_LEAST <= size <= SIZE_MOST:
        raise argparse.ArgumentTypeError(
            f"expected a size from {format_exact(SIZE_LEAST)} to {format_exact(SIZE_MOST)}, found {text!r}"
        )
    return math.ceil(size / SIZE_UNIT) * SIZE_UNIT


def format_exact(size: int) -> str:
    """Return the argument for the smallest mirror that holds `size` bytes."""
    whole = math.ceil(size / SIZE_UNIT) * SIZE_UNIT
    unit = next(each for each in "TGM" if whole % UNITS[each] == 0)
    return f"{whole // UNITS[unit]}{unit}"
