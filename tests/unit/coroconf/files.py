"""Sample files for the coroconf tests: the example from the original wiki page, and regression cases."""

from pathlib import Path

HERE = Path(__file__).parent
SEED = (HERE / "seed.conf").read_bytes()
"""The two corosync.conf snippets from the original wiki page, concatenated with their whitespace preserved."""


def accepted() -> dict[str, bytes]:
    """Return the sample files whose syntax corosync 3.1.7 accepts, keyed by case name."""
    return {path.stem: path.read_bytes() for path in sorted((HERE / "cases/accepted").glob("*.conf"))}


def refused() -> dict[str, tuple[bytes, int]]:
    """Return files that corosync's parser refuses, with the line to report (in the file's name after the @)."""
    files = sorted((HERE / "cases/refused").glob("*.conf"))
    return {path.stem: (path.read_bytes(), int(path.stem.rpartition("@")[2])) for path in files}


def judged() -> dict[str, tuple[bytes, list[tuple[int, str, str, str]]]]:
    """Return files that parse, with their problems: (line, severity, code, a part of the text).

    The file itself names them, in comments before the line: `#> severity code: part of the text`.
    """
    return {path.stem: (path.read_bytes(), _expected(path)) for path in sorted((HERE / "cases/judged").glob("*.conf"))}


def _expected(path: Path) -> list[tuple[int, str, str, str]]:
    found, waiting = [], []
    for number, line in enumerate(path.read_text("utf-8").splitlines(), 1):
        if line.strip().startswith("#>"):
            severity, code, text = line.strip().removeprefix("#>").split(maxsplit=2)
            waiting.append((severity, code.removesuffix(":"), text))
        elif not line.strip().startswith("#"):
            found += [(number, *each) for each in waiting]
            waiting = []
    return found
