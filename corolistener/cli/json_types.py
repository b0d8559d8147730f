"""The form of the entries in the catalogue of JSON keys (cli/json_keys)."""

from collections.abc import Mapping
from typing import NamedTuple


class Key(NamedTuple):
    """One JSON key. `type`: a JSON type, `array of TYPE`, or `object of TYPE` if its keys are not fixed; ` or null` may follow.
    TYPE can be a name in OBJECTS. `codes`: the possible values of a string, with their meanings; newer daemons may send
    others."""

    type: str
    meaning: str
    codes: Mapping[str, str] = {}


Keys = dict[str, Key]
"""Keys by their path in the object: `lease.ms_left`, or `nodes[].id` for a key of each object in an array."""


class Output(NamedTuple):
    """The JSON output of a command. `like`: the name of an object in OBJECTS whose keys the output also has, or ''."""

    form: str
    keys: Keys
    like: str = ""


OBJECT, ARRAY, LINES = "One object.", "An array of objects.", "One object on each line."
