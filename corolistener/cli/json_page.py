"""Generates the manual page corolistener-json(7) from the catalogue of JSON keys.

Run `python -m corolistener.cli.json_page` to regenerate the page.
"""

from collections.abc import Iterator
from pathlib import Path

from corolistener.cli.json_keys import OBJECTS, OUTPUTS
from corolistener.cli.json_types import Keys
from corolistener.logs.pages import escaped

INTRODUCTION = """\
Many commands of
.BR corolistener (8)
print JSON with
.BR \\-\\-json .
This page lists all keys.
Keys keep their names and meanings between versions. Newer versions may add keys, and values to the lists of codes.
If the daemon is older than the command, the keys that the daemon does not know are null, false, 0 or empty.
.PP
The daemon returns the same objects to programs that query it through its socket:
.B status
(without
.BR vms ),
.B vms
(as
.BR "vm list" )
and
.BR plan .
.PP
.B a.b
is the key
.B b
of the object
.BR a ,
and
.B a[].b
is the key
.B b
of each object in the array
.BR a .
Each key is followed by its type. Types such as
.I vm
are described under OBJECTS.
A
.I value
can have any form.
"""


def manual() -> str:
    """Return the text of docs/man/corolistener-json.7."""
    return "\n".join(_roff()) + "\n"


def _roff() -> Iterator[str]:
    yield '.TH COROLISTENER-JSON 7 "2026-12-20" "corolistener 0.2" "Miscellaneous"'
    yield ".SH NAME"
    yield "corolistener-json \\- the keys that corolistener prints with \\-\\-json"
    yield ".SH DESCRIPTION"
    yield INTRODUCTION.rstrip()
    yield ".SH OUTPUTS"
    for command, output in OUTPUTS.items():
        yield f'.SS "{escaped(f"corolistener {command} --json")}"'
        yield escaped(output.form)
        if output.like:
            yield f"The keys are those of\n.I {output.like}\n(see OBJECTS)" + (", and these:" if output.keys else ".")
        yield from _keys(output.keys)
    yield ".SH OBJECTS"
    for name, keys in OBJECTS.items():
        yield f".SS {name}"
        yield from _keys(keys)
    yield ".SH SEE ALSO"
    yield ".BR corolistener (8),"
    yield ".BR corolistener-log (7)"


def _keys(keys: Keys) -> Iterator[str]:
    for path, key in keys.items():
        yield ".TP"
        yield f'.BR {escaped(path)} " ({key.type})"'
        yield escaped(key.meaning)
        if key.codes:
            codes = (f"{code} ({words.rstrip(':')})" if words else code for code, words in key.codes.items())
            yield f".br\n{escaped('Codes: ' + '; '.join(codes))}."


def write(docs: Path) -> None:
    """Write the manual page corolistener-json(7) below the directory `docs`."""
    (docs / "man/corolistener-json.7").write_text(manual(), encoding="utf-8")


if __name__ == "__main__":
    write(Path(__file__).parents[2] / "docs")
