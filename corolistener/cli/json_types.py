"""Data types for the entries in the catalogue of JSON keys (cli/json_keys)."""

from collections.abc import Mapping
from typing import NamedTuple


class Key(NamedTuple):
    """The documentation of one JSON key.

    - `type`: a JSON type, `array of TYPE`, or `object of TYPE` for an object with variable keys, optionally followed by
      `or null`. TYPE can be a name in OBJECTS.
    - `meaning`: the description for the manual page.
    - `codes`: the possible values of a string, with their meanings. Newer daemons may send additional values.
    """

    type: str
    meaning: str
    codes: Mapping[str, str] = {}


Keys = dict[str, Key]
"""Maps the path of each JSON key to its documentation. Example paths: `lease.ms_left`, or `nodes[].id` inside an array."""


class Output(NamedTuple):
    """The documentation of a command's JSON output. If `like` names an object in OBJECTS, the output also
    has that object's keys."""

    form: str
    keys: Keys
    like: str = ""


OBJECT, ARRAY, LINES = "One object.", "An array of objects.", "One object on each line."
