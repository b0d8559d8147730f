"""Generates corolistener-json(7) from the types of the answers and the registry of verbs (scripts/json-page)."""

import inspect
import pkgutil
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple, get_args, get_origin

import corolistener.daemon.main  # noqa: F401 - fills VERBS
from corolistener.answers.typed import keys_of
from corolistener.cli.common.outputs import OBJECTS, OUTPUTS
from corolistener.daemon.control.verbs import VERBS, Verb
from corolistener.logs.pages import escape_roff

PAGE = Path(__file__).parents[1] / "docs/man/corolistener-json.7"
WORDS = {str: "string", int: "number", float: "number", bool: "boolean"} | {kind: name for name, kind in OBJECTS.items()}
INTRODUCTION = """\
Many commands of
.BR corolistener (8)
print JSON with
.BR \\-\\-json .
This page lists all keys.
Keys keep their names and meanings between versions. Newer versions may add keys, and values to the lists of codes.
If the daemon is older than the command, the keys that the daemon does not know are null, false, 0 or empty.
.PP
Programs can also send requests to the daemon's sockets. REQUESTS lists each verb with its socket, arguments and answer.
.PP
A request about a VM or a maintenance is answered as soon as the cluster has accepted it. With
.B wait_ms
(at most 1000000000), the daemon sends the progress report
.B accepted
instead, then
.B waiting
once a second, and answers when the work has ended or the time is over. A failure is the error
.BR failed ,
and its text gives the reason. An older daemon ignores
.BR wait_ms ,
and its answer has no key
.BR done .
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


class Entry(NamedTuple):
    """A key in the manual page. `type` is a JSON type or a name in OBJECTS, with `array of`, `object of` or `or null`."""

    type: str
    meaning: str
    codes: Mapping[str, str]
    required: bool


Entries = dict[str, Entry]
"""Keys by their paths, such as `lease.ms_left`, or `nodes[].id` inside an array."""


def entries(kind: type, without: type = object) -> Entries:
    """Return the keys of a type and of its nested types, except those of `without` and of the nested OBJECTS."""
    found = {}
    for name, key in keys_of(kind).items():
        if name not in keys_of(without):
            codes = pkgutil.resolve_name(f"corolistener.{key.codes}") if key.codes else {}
            found[name] = Entry(_word(key.kind) + " or null" * key.nullable, key.meaning, codes, key.required)
            inner, path = (get_args(key.kind)[0], f"{name}[]") if get_origin(key.kind) is list else (key.kind, name)
            if _word(inner) == "object":
                found |= {f"{path}.{below}": entry for below, entry in entries(inner).items()}
    return found


def _word(kind: Any) -> str:
    if get_origin(kind) is not None:
        return f"{'array' if get_origin(kind) is list else 'object'} of {_word(get_args(kind)[-1])}"
    documented = any(key.meaning for key in keys_of(kind).values())
    return WORDS.get(kind, "object" if documented else "value")


def described(kind: type) -> tuple[str, Entries]:
    """Return the name of the object in OBJECTS that `kind` is or extends (or ""), and the further keys of `kind`."""
    like = next((each for each in kind.__mro__ if each in WORDS), object)
    return WORDS.get(like, ""), entries(kind, like)


def answers(verb: Verb) -> list[type]:
    """Return the types that a verb can answer with."""
    kind = inspect.signature(verb.method).return_annotation
    return [] if kind is None else list(get_args(kind) or [kind])


def manual() -> str:
    """Return the text of the page."""
    return "\n".join(_roff()) + "\n"


def _roff() -> Iterator[str]:
    yield '.TH COROLISTENER-JSON 7 "2026-12-20" "corolistener" "Miscellaneous"'
    yield ".SH NAME"
    yield "corolistener-json \\- the keys that corolistener prints with \\-\\-json, and the requests that its daemon answers"
    yield ".SH DESCRIPTION"
    yield INTRODUCTION.rstrip()
    shown: dict[type, str] = {}
    yield ".SH OUTPUTS"
    for command, (kind, form) in OUTPUTS.items():
        yield f'.SS "{escape_roff(f"corolistener {command} --json")}"'
        yield escape_roff(form)
        yield from _type(kind, f"corolistener {command} --json", shown)
    yield ".SH OBJECTS"
    for name, kind in OBJECTS.items():
        yield f".SS {name}"
        yield from _keys(entries(kind))
    yield ".SH REQUESTS"
    for name, verb in sorted(VERBS.items()):
        sockets = "admin socket" if verb.socket == "admin" else "client socket" if verb.exclusive else "both sockets"
        yield f'.SS "{escape_roff(name)} ({sockets})"'
        yield escape_roff(" ".join(str(inspect.getdoc(verb.method)).partition("\n\n")[0].split()))
        for at, kind in enumerate(answers(verb)):
            yield f".PP\n{'Or' if at else 'Answer'}: one object."
            yield from _type(kind, name, shown)
    yield ".SH SEE ALSO"
    yield ".BR corolistener (8),"
    yield ".BR corolistener-log (7)"


def _type(kind: type, place: str, shown: dict[type, str]) -> Iterator[str]:
    """Yield the keys of a type, or a reference to the place in `shown` that has them."""
    like, keys = described(kind)
    if keys and shown.setdefault(kind, place) != place:
        yield escape_roff(f"The keys are those of {shown[kind]}.")
        return
    if like:
        yield f"The keys are those of\n.I {like}\n(see OBJECTS)" + (", and these:" if keys else ".")
    yield from _keys(keys)


def _keys(keys: Entries) -> Iterator[str]:
    for path, key in keys.items():
        yield ".TP"
        yield f'.BR {escape_roff(path)} " ({key.type})"'
        yield escape_roff(key.meaning)
        if key.codes:
            codes = (f"{code} ({words.rstrip(':')})" if words else code for code, words in key.codes.items())
            yield f".br\n{escape_roff('Codes: ' + '; '.join(codes))}."


if __name__ == "__main__":
    PAGE.write_text(manual(), encoding="utf-8")
