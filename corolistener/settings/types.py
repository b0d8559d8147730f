"""Defines the types and traits of settings. Each type has a validator, and a description for error messages."""

import grp
import ipaddress
import re
import tomllib
from collections.abc import Callable
from dataclasses import Field, fields
from enum import Flag, auto
from pathlib import PurePosixPath
from typing import Any, NamedTuple, get_args
from urllib.parse import parse_qs, urlsplit

from corolistener.core.model.config import NO_SERVICE, MaxLag, OnTakeover, ProofKind
from corolistener.effects.fencing.agent_facts import Unset
from corolistener.settings.words import parse_list

SOCKET_DIRECTORY_MOST = 90
"""Maximum length of the run directory's path in bytes: the kernel allows less than 108 bytes for a socket's whole path."""
DEVICE_MOST = 15
"""Maximum length of a network device's name in bytes: the kernel's IFNAMSIZ without the final NUL."""

AGENTS = "/usr/sbin"
NETWORK_STORAGES = ("rbd", "iscsi")
OFF = "off"
SQLITE = "sqlite:///"
POSTGRESQL = ("postgresql://", "postgresql+psycopg2://")
URI_FORM = re.compile(r"[a-z][a-z0-9+.-]*://\S*")
JOINED = re.compile("[,; ]/")
"""Matches the place in a path where a second path seems to begin."""
OPTION_FORM = re.compile(r"[A-Za-z0-9_-]+")


class Kind(NamedTuple):
    """A type of value in the settings file.

    - `expected`: the description that follows "expected" in error messages.
    - `accept`: validates a value and returns it in normalized form, or raises ValueError.
    - `secret`: True if the value must never be shown.
    """

    expected: str
    accept: Callable[[object], object]
    secret: bool = False


class Trait(Flag):
    """When a change of a key takes effect, and how the nodes must agree on it. Each key has one of the first three."""

    LIVE = auto()
    """A reload applies a change."""
    RESTART = auto()
    """The daemon keeps the value with which it was started."""
    STOP = auto()
    """A change needs a stop and a start, because a restarted daemon takes over the armed watchdog."""
    SAME = auto()
    """The value must match on all nodes (core/mastership/differences)."""
    ALL_OR_NONE = auto()
    """The key must be set on all nodes or on no node. The values may differ."""
    LOCAL = auto()
    """Only a node's own file may set the key: it describes that machine, or is needed to fetch the shared settings."""


LIVE, RESTART, STOP, SAME, ALL_OR_NONE, LOCAL = Trait


def key_types_of(table: type[Any]) -> dict[str, Kind]:
    """Return the type of each key in a settings table. A `Literal` needs no Kind, because it lists its words."""
    return {each.name: _kind_of_annotation(*get_args(each.type)[:-1]) for each in fields(table)}


def _kind_of_annotation(hint: object, kind: Kind | None = None) -> Kind:
    return kind or one_of(*get_args(hint))


def fields_with_traits(table: Any, traits: Trait) -> list[Field[Any]]:
    """Return the keys of a settings table that have any of these traits."""
    return [each for each in fields(table) if get_args(each.type)[-1] & traits]


def _validate_text(value: object) -> str:
    if not isinstance(value, str) or not value or not value.isprintable():
        raise ValueError
    return value


def _validate_path(value: object) -> str:
    path = _validate_text(value)
    if not path.startswith("/"):
        raise ValueError
    return str(PurePosixPath(path))


def _validate_run_directory(value: object) -> str:
    path = _validate_path(value)
    if len(path.encode()) > SOCKET_DIRECTORY_MOST:
        raise ValueError
    return path


def _validate_address(value: object) -> str:
    address = ipaddress.ip_address(_validate_text(value))
    if address.is_unspecified or address.is_multicast or "%" in str(address):
        raise ValueError
    return str(address)


def _validate_network(value: object) -> str:
    network = ipaddress.ip_network(_validate_text(value))
    if network.num_addresses < 2 or not network.prefixlen or network.is_multicast or network.is_loopback or "%" in str(value):
        raise ValueError
    return str(network)


def _validate_device_name(value: object) -> str:
    name = _validate_text(value)
    if len(name.encode()) > DEVICE_MOST or "/" in name or " " in name or name in (".", ".."):
        raise ValueError
    return name


def _validate_mask(value: object) -> str:
    """Return a prefix length or a dotted netmask as text. A later check verifies that the mask fits the cloud IP."""
    if type(value) is int:
        value = str(value)
    prefix_length(_validate_text(value), 6 if str(value).isdigit() else 4)
    return str(value)


def prefix_length(mask: str, family: int) -> int:
    """Return the prefix length of a mask. `family`: 4 for IPv4, 6 for IPv6. Raises ValueError if the mask is invalid."""
    if mask.isascii() and mask.isdigit():
        most = 32 if family == 4 else 128
        if not 1 <= int(mask) <= most:
            raise ValueError(f"a prefix length from 1 to {most}")
        return int(mask)
    if family == 6:
        raise ValueError("a prefix length (an IPv6 address has no dotted mask)")
    bits = int(ipaddress.IPv4Address(mask))
    length = bits.bit_count()
    if not bits or bits != (2**32 - 1) ^ (2 ** (32 - length) - 1):
        raise ValueError("a mask with contiguous leading one bits")
    return length


def _validate_unix_group(value: object) -> str:
    name = _validate_text(value)
    try:
        grp.getgrnam(name)
    except KeyError:
        raise ValueError from None
    return name


def _validate_unit(value: object) -> str:
    name = _validate_text(value)
    if "/" in name or " " in name or name.startswith("-"):
        raise ValueError
    return name if "." in name else f"{name}.service"


def _validate_service_unit(value: object) -> str:
    return NO_SERVICE if value == NO_SERVICE else _validate_unit(value)


def _validate_module_name(value: object) -> str:
    if not re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_-]{0,54}", name := _validate_text(value)):
        raise ValueError
    return name


def _validate_lvm_group(value: object) -> str:
    """Return the name of a volume group. LVM's commands also take /dev/NAME. A group called mirror would share its directory
    with the mirrors."""
    name = _validate_text(value).removeprefix("/dev/").removesuffix("/")
    if not re.fullmatch(r"[A-Za-z0-9+_.][A-Za-z0-9+_.-]{0,126}", name) or name in (".", "..", "mirror"):
        raise ValueError
    return name


def _validate_uri(value: object) -> str:
    uri = _validate_text(value)
    if not URI_FORM.fullmatch(uri):
        raise ValueError
    return uri


def _validate_peer_uri(value: object) -> str:
    uri = _validate_uri(value)
    if "{address}" not in uri:
        raise ValueError
    return uri


def _validate_agent_path(value: object) -> str:
    """Return the path of a fence agent. A bare name means a program in AGENTS, where distributions install fence agents."""
    name = _validate_text(value)
    return _validate_path(name if "/" in name else f"{AGENTS}/{name}")


def _validate_node_list(value: object) -> tuple[int | str, ...]:
    if not isinstance(value, list) or not value or len(set(map(str, value))) < len(value):
        raise ValueError
    for node in value:
        if type(node) is not int or not 1 <= node < 2**32:
            _validate_text(node)
    return tuple(value)


def _validate_agent_options(value: object) -> tuple[tuple[str, str], ...]:
    """Return the options as pairs of text. An agent reads one option per line, so no name or value may contain a line break.
    `action` is not allowed, because the daemon sets it."""
    if not isinstance(value, dict):
        raise ValueError
    for name, given in value.items():
        if not OPTION_FORM.fullmatch(name) or name == "action" or type(given) not in (str, int, bool):
            raise ValueError
        if isinstance(given, str) and not given.isprintable():
            raise ValueError
    return tuple((name, _agent_option_value(given)) for name, given in value.items())


def _agent_option_value(given: str | int) -> str:
    if given is False:
        return Unset(0)
    return "1" if given is True else str(given)


def _validate_proof_kinds(value: object) -> tuple[ProofKind, ...]:
    if not isinstance(value, list) or not value or len(set(map(str, value))) < len(value):
        raise ValueError
    kinds = {kind.value: kind for kind in ProofKind}  # reject unknown proof names, which are probably typos
    if not kinds.keys() >= set(map(str, value)):
        raise ValueError
    return tuple(kinds[each] for each in value)


def _validate_storage_list(value: object) -> tuple[str, ...]:
    if not isinstance(value, list) or len(set(map(str, value))) < len(value):
        raise ValueError
    return tuple(_validate_storage(each) for each in value)


def _validate_storage(value: object) -> str:
    name = _validate_text(value)
    if name in NETWORK_STORAGES or (name.startswith("pool:") and name != "pool:"):
        return name
    return _validate_path(name)


def parse_storage_list(text: str) -> list[str]:
    """Split a typed list of storages. A path may contain blanks. Raises ValueError if the ends of the paths are not clear.

    A list in TOML's form can also hold paths with commas, or with a blank at the end of a name.
    """
    if text.startswith("["):
        try:
            return list(_validate_storage_list(tomllib.loads(f"value = {text}")["value"]))
        except (ValueError, RecursionError):
            raise ValueError(f"expected {STORAGES.expected}, found {text!r}") from None
    found = parse_list(text, lambda word: word in NETWORK_STORAGES or word.startswith(("/", "pool:")))
    if any(map(JOINED.search, found)):
        raise ValueError(f"expected paths with commas between them, found {text!r}")
    return found


def _validate_timeout_or_never(value: object) -> int:
    if type(value) is not int or not (value == 0 or 15 <= value <= 86_400):
        raise ValueError
    return value


def _validate_store_url(value: object) -> str:
    """Validate and return the URL of the event store. Rejects a URL with a password, which must not be in the settings."""
    url = _validate_text(value)
    if url == OFF:
        return url
    if url.startswith(SQLITE):
        return SQLITE + _validate_path(url.removeprefix(SQLITE))
    parts = urlsplit(url)
    if not url.startswith(POSTGRESQL) or parts.password is not None or "password" in parse_qs(parts.query) or parts.port == 0:
        raise ValueError
    return url


def one_of(*words: str) -> Kind:
    """Return a setting type that accepts one of these words."""

    def validate_word(value: object) -> str:
        if not isinstance(value, str) or value not in words:
            raise ValueError
        return value

    return Kind("one of " + ", ".join(f"'{word}'" for word in words), validate_word)


def _validate_preferred_node(value: object) -> str:
    text = str(value) if type(value) is int else value
    if not isinstance(text, str) or not re.fullmatch("master|lowest|[1-9][0-9]{0,9}", text):
        raise ValueError
    return text


def _validate_flag(value: object) -> bool:
    if not isinstance(value, bool):
        raise ValueError
    return value


def integer_between(least: int, most: int, unit: str = "") -> Kind:
    """Return a setting type that accepts a whole number from `least` to `most`."""

    def validate_integer(value: object) -> int:
        if type(value) is not int or not least <= value <= most:
            raise ValueError
        return value

    return Kind(f"a whole number from {least} to {most}" + (f" ({unit})" if unit else ""), validate_integer)


def seconds_between(least: float, most: float) -> Kind:
    """Return a setting type that accepts a duration in seconds. Fractions are allowed."""

    def validate_seconds(value: object) -> float:
        if type(value) not in (int, float) or not least <= float(str(value)) <= most:
            raise ValueError
        return float(str(value))

    return Kind(f"seconds, from {least:g} to {most:g}", validate_seconds)


def milliseconds_between(least: int, most: int) -> Kind:
    """Return a setting type that accepts a duration in whole milliseconds."""
    return integer_between(least, most, "milliseconds")


def _validate_command(value: object) -> tuple[str, ...]:
    program, *words = value if isinstance(value, list) else [value]
    return _validate_path(program), *map(_validate_text, words)


LAG_UNITS = {"s": 1000, "min": 60_000}, {"": 1, "B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30}


def parse_max_lag(text: str) -> MaxLag:
    """Parse a value of `[database] max_lag`. Raises ValueError."""
    if text == "off":
        return MaxLag()
    found = re.fullmatch(r"([0-9]{1,15}) ?([A-Za-z]*)", text)
    (times, sizes) = LAG_UNITS
    unit = found[2] if found else "?"
    if found and unit in times and int(found[1]) * times[unit] <= 3_600_000:
        return MaxLag(ms=int(found[1]) * times[unit])
    if found and unit in sizes:
        return MaxLag(bytes=int(found[1]) * sizes[unit])
    raise ValueError


def _validate_max_lag(value: object) -> str:
    text = str(value) if type(value) is int else _validate_text(value)
    parse_max_lag(text)
    return text


LAG = Kind(
    "a time such as '30s' or '5min' (at most an hour), a size such as '16MB' (B, kB, MB, GB), or 'off'", _validate_max_lag
)
FLAG = Kind("true or false", _validate_flag)
PREFERRED = Kind("'master', 'lowest', or the id of a node", _validate_preferred_node)
ON_TAKEOVER = Kind("one of 'swap', 'keep'", OnTakeover)
PROOFS = Kind(
    "a list of one or more of " + ", ".join(f"'{kind.value}'" for kind in ProofKind) + ", each once", _validate_proof_kinds
)
PATH = Kind("an absolute path", _validate_path)
COMMAND = Kind("an absolute path, or a list of an absolute path and its arguments", _validate_command)
RUN_DIRECTORY = Kind(f"an absolute path of at most {SOCKET_DIRECTORY_MOST} bytes", _validate_run_directory)
ADDRESS = Kind("an IPv4 or IPv6 address that a node can have, without mask", _validate_address)
DEVICE = Kind(f"a network device's name, at most {DEVICE_MOST} characters", _validate_device_name)
MASK = Kind("a prefix length, or for IPv4 a dotted mask", _validate_mask)
GROUP = Kind("a group of this machine", _validate_unix_group)
UNIT = Kind("a systemd unit", _validate_unit)
SERVICE_UNIT = Kind(f'a systemd unit, or "{NO_SERVICE}"', _validate_service_unit)
MODULE = Kind("the name of a kernel module", _validate_module_name)
LVM_GROUP = Kind("the name of a volume group, such as vg0, other than mirror", _validate_lvm_group)
ROLE = Kind("the name of a PostgreSQL role", _validate_text)
LABEL = Kind("a name", _validate_text)
PORT = integer_between(1, 65535)
URI = Kind("a libvirt URI such as qemu:///system", _validate_uri)
PEER_URI = Kind("a libvirt URI with {address} in it", _validate_peer_uri)
AGENT = Kind(f"an absolute path, or the name of a program in {AGENTS}", _validate_agent_path)
NODES = Kind("a list of one or more ids or names of nodes, each once", _validate_node_list)
OPTIONS = Kind(
    "a table of options: strings without line breaks, whole numbers, true and false; `action` is not among them",
    _validate_agent_options,
    secret=True,
)
NETWORK = Kind("a network with room for two addresses, such as 10.1.0.0/24 or fd00:1::/64", _validate_network)
TIMEOUT_OR_NEVER = Kind("0 (never), or a whole number from 15 to 86400 (seconds)", _validate_timeout_or_never)
STORAGES = Kind("a list of absolute paths, 'pool:NAME', 'rbd' and 'iscsi', each once", _validate_storage_list)
STORE = Kind(
    "'off', sqlite:////PATH, or postgresql+psycopg2://USER@HOST/DATABASE without a password (?passfile=FILE names its file)",
    _validate_store_url,
    secret=True,
)
