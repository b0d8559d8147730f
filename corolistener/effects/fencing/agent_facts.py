"""What a fence agent does, and how it reads its options. Sources: fencing.py of fence-agents, and each agent's metadata.

Most agents test only whether a flag is present, so `missing_as_off=0` switches the flag on. A flag that should be off is
therefore omitted. The exception is a flag that the agent switches on by default, such as `lanplus` of fence_ilo3.
"""

import contextlib
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from xml.etree.ElementTree import Element

Options = tuple[tuple[str, str], ...]
NO = ("0", "no", "off", "false")
"""The values that fencing.py reads as false."""
MISSING_AS_OFF = "missing_as_off"
"""With this flag, an agent reports "off" for a plug that does not exist."""
VALIDATE = "validate-all"
"""The action with which an agent checks its options, and contacts no device."""
DESCRIBED = re.compile(rb"metadata|from fencing import")
SCRIPT = re.compile(rb"\A#!")
HEEDS_ACTION = re.compile(rb"(?i)action|from fencing import")
SOURCE_MOST = 1 << 20


class Unset(str):
    """The type of the value of an option that is `false` in the settings. Such an option is certainly a flag."""


class Parameter(NamedTuple):
    """An option of an agent. `names`: its name, and then the other names that the agent accepts, all spelled by
    `normalize_option_name`."""

    names: tuple[str, ...]
    kind: str
    default: str
    required: bool
    text: str


class Facts(NamedTuple):
    """The metadata of an agent. The default stands for an agent without metadata.

    - `flags`: the flags that are off unless they are given.
    - `valued`: all other options.
    - `powerless`: True if the agent cuts a node's access instead of its power, or cannot switch anything off.
    - `validates`: True if the agent has the action VALIDATE.
    """

    flags: frozenset[str] = frozenset((MISSING_AS_OFF,))
    valued: frozenset[str] = frozenset()
    powerless: bool = False
    validates: bool = False
    parameters: tuple[Parameter, ...] = ()

    def options_to_pass(self, options: Options) -> Options:
        """Return the options without the flags that are off."""
        return tuple((key, value) for key, value in options if not self._is_disabled_flag(normalize_option_name(key), value))

    def _is_disabled_flag(self, key: str, value: str) -> bool:
        return is_false_value(value) and (key in self.flags or (isinstance(value, Unset) and key not in self.valued))


def normalize_option_name(key: str) -> str:
    """Return the name of an option as the metadata spells it."""
    return key.replace("-", "_")


def is_false_value(value: str) -> bool:
    """Return whether an agent's user means "off" by this value. fencing.py removes double quotes around a value."""
    return value.strip().strip('"').lower() in NO


def treats_missing_as_off(options: Options) -> bool:
    """Return whether the options switch MISSING_AS_OFF on."""
    return any(normalize_option_name(key) == MISSING_AS_OFF and not is_false_value(value) for key, value in options)


def resolve_program(program: str) -> str:
    """Return the path of a program without symbolic links."""
    return os.path.realpath(program)


def should_query_metadata(program: str, options: Sequence[tuple[str, str]]) -> bool:
    """Return whether to run the program for its metadata. A script that ignores `action` must not be run without need."""
    return any(is_false_value(value) for _, value in options) or source_contains(program, DESCRIBED)


def ignores_action(program: str) -> bool:
    """Return whether the program is a script that may switch off at every call, also at a question for the power."""
    return source_contains(program, SCRIPT) and not source_contains(program, HEEDS_ACTION)


def source_contains(program: str, pattern: re.Pattern[bytes]) -> bool:
    """Return whether the program's file contains the pattern. Returns False if the file cannot be read."""
    with contextlib.suppress(OSError), Path(program).open("rb") as file:
        return bool(pattern.search(file.read(SOURCE_MOST)))
    return False


def parse_metadata(metadata: bytes) -> Facts:
    """Return the facts in an agent's answer to `action=metadata`."""
    from xml.etree.ElementTree import ParseError, fromstring  # every command reads the settings, and few need XML

    try:
        root = fromstring(metadata.strip())
    except (ParseError, LookupError, ValueError):
        return Facts()
    options = {
        normalize_option_name(each.get("name", "")): _is_flag_off_by_default(content.attrib)
        for each in root.iterfind("parameters/parameter")
        for content in each.iterfind("content")
    }
    actions = {each.get("name"): each for each in root.iterfind("actions/action")}
    fabric = "on" in actions and actions["on"].get("automatic") == "1"
    return Facts(
        flags=Facts().flags | {name for name, flag in options.items() if flag},
        valued=frozenset(name for name, flag in options.items() if not flag),
        powerless=fabric or (bool(actions) and "off" not in actions),
        validates=VALIDATE in actions,
        parameters=_parse_parameters(root),
    )


def _parse_parameters(root: "Element") -> tuple[Parameter, ...]:
    """Return the options that a user can give. A deprecated name is one more name of its successor."""
    found = []
    elements = root.findall("parameters/parameter")
    replaced = {each.get("obsoletes") for each in elements}
    for each in elements:
        if each.get("name") in (*replaced, "action"):
            continue
        content = next((it.attrib for it in each.iterfind("content")), {})
        long = [name for it in each.iterfind("getopt") for name in re.findall(r"--([\w-]+)", it.get("mixed", ""))]
        names = dict.fromkeys(normalize_option_name(name) for name in (each.get("name"), each.get("obsoletes"), *long) if name)
        kind = "|".join(it.get("value", "") for it in each.iterfind("content/option")) or content.get("type", "")
        default = content.get("default", "")
        text = " ".join(each.findtext("shortdesc", "").split())
        if names:
            found.append(Parameter(tuple(names), kind, default, each.get("required") == "1" and not default, text))
    return tuple(found)


def _is_flag_off_by_default(content: Mapping[str, str]) -> bool:
    return content.get("type") == "boolean" and is_false_value(content.get("default") or "0")
