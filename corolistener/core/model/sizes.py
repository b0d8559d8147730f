"""Sizes for people to read."""


def format_bytes(count: int) -> str:
    """Return a size with at most one decimal, for example `512 MiB`, `4 GiB` or `1.5 GiB`."""
    for unit, shift in (("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)):
        if abs(count) >> shift:
            return f"{round(count / (1 << shift), 1):g} {unit}"
    return f"{count} bytes"
