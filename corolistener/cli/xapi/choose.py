"""`corolistener xapi choose`: which cluster stack a pool would use, or which API error it would get. It changes nothing."""

import argparse
import json
import re
from pathlib import Path

from corolistener.cli.common.outputs import StackChoice
from corolistener.cli.common.parser import Parser, complain, forbid_combination, parse_optional_name
from corolistener.errors import EffectError, RequestRefused
from corolistener.host import files
from corolistener.integrations.xapi import choice, programs

NAME = r"[^\x00-\x1f\x7f-\x9f\ud800-\udfff=,]{1,255}"
LIST_MOST = 4096
"""The limit for the size of ha_supported_srs, in bytes."""


def add_subcommand(verbs: "argparse._SubParsersAction[Parser]") -> None:
    """Add the subcommand choose."""
    verb = verbs.add_parser("choose", help="show which cluster stack a pool would use")
    for option, metavar, kind, text in (
        ("--types", "TYPE[=STACK,...]", _parse_sr_type, "the known SR types, each with the stacks of which it needs one"),
        ("--srs", "SR=TYPE", _parse_name_and_value, "the attached SRs"),
        ("--clusters", "CLUSTER=STACK", _parse_name_and_value, "the clusters that exist"),
    ):
        verb.add_argument(option, metavar=metavar, type=kind, nargs="+", default=[], help=text)
    verb.add_argument("--default", metavar="STACK", type=_parse_name, default=choice.XHAD, help="cluster-stack-default (xhad)")
    verb.add_argument("--root", metavar="DIR", default=programs.ROOT, help=f"cluster-stack-root (default: {programs.ROOT})")
    wanted = verb.add_argument("--stack", metavar="STACK", type=_parse_optional_name, default="", help="ask for this stack")
    heartbeat = verb.add_argument(
        "--heartbeat", metavar="SR", type=_parse_name, nargs="+", default=[], help="SRs for the state file"
    )
    plug = verb.add_argument(
        "--plug", metavar="SR=TYPE", type=_parse_name_and_value, help="instead, check whether this SR may be attached"
    )
    verb.add_argument(
        "--active", metavar="STACK", type=_parse_optional_name, help="for --plug: HA is on with this stack; '' is xhad"
    )
    verb.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    forbid_combination(verb, plug, wanted, heartbeat)
    verb.set_defaults(perform=_run_choose)


def _require_match(pattern: str, expected: str, text: str) -> str:
    if not re.fullmatch(pattern, text):
        raise argparse.ArgumentTypeError(f"expected {expected} (names of 1 to 255 characters, no = or ,), found {text[:60]!r}")
    return text


def _parse_name(text: str) -> str:
    return _require_match(NAME, "a name", text)


def _parse_optional_name(text: str) -> str:
    return parse_optional_name(text) and _parse_name(text)


def _parse_name_and_value(text: str) -> tuple[str, str]:
    name, _, value = _require_match(f"{NAME}={NAME}", "NAME=VALUE", text).partition("=")
    return name, value


def _parse_sr_type(text: str) -> tuple[str, str]:
    name, _, stacks = _require_match(f"{NAME}(={NAME}(,{NAME})*)?", "TYPE or TYPE=STACK,...", text).partition("=")
    return name, stacks


def _unique_mapping(option: str, pairs: list[tuple[str, str]]) -> dict[str, str]:
    found: dict[str, str] = {}
    for name, value in pairs:
        if found.setdefault(name, value) != value:
            raise RequestRefused("bad-request", f"{option}: {name} is given twice, with different values")
    return found


def _run_choose(args: argparse.Namespace) -> int:
    """Print the stack or the error, and return 0 or 1."""
    if args.active is not None and args.plug is None:
        raise RequestRefused("bad-request", "--active has no effect without --plug")
    types = {name: stacks.split(",") if stacks else [] for name, stacks in _unique_mapping("--types", args.types).items()}
    pool = choice.Pool(
        types, _unique_mapping("--srs", args.srs), _unique_mapping("--clusters", args.clusters), args.default, args.active
    )
    found: StackChoice = {"stack": None, "error": None, "parameters": [], "text": ""}
    try:
        if args.plug is not None:
            choice.require_sr_attachable(pool, *args.plug)
            found["text"] = f"SR {args.plug[0]} may be attached"
        else:
            found["stack"], demands = choice.choose_stack(
                pool, _read_installed_stacks(Path(args.root)), args.stack, args.heartbeat
            )
            because = ", ".join(map(str, demands)) or ("it was asked for" if args.stack else "it is the default")
            found["text"] = f"{found['stack']}, because {because}"
    except choice.StackError as error:
        found["error"] = error.code
        found["parameters"] = list(error.parameters)
        found["text"] = error.why
    if args.json:
        print(json.dumps(found, indent=2))
    else:
        (complain if found["error"] else print)(found["text"])
    return 1 if found["error"] else 0


def _read_installed_stacks(root: Path) -> choice.Installed:
    """Return the stacks under the root. A root that does not exist has no stacks. Raises EffectError."""
    try:
        stacks = [each for each in root.iterdir() if each.is_dir()] if root.exists() else []
        return {each.name: _read_supported_sr_types(each / "ha_supported_srs") for each in stacks}
    except OSError as error:
        raise EffectError("xapi choose", files.describe_error(error, root)) from None


def _read_supported_sr_types(path: Path) -> list[str] | None:
    if not path.is_file():
        return None
    if path.stat().st_size > LIST_MOST:
        raise EffectError("xapi choose", f"{path}: a list of SR types has at most {LIST_MOST} bytes")
    return path.read_text(encoding="utf-8", errors="replace").split()
