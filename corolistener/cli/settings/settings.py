"""Show or change the settings that all nodes share. A change is checked on every member first, and applies to all or none."""

import argparse
import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

from corolistener.answers.changes import SharedSettings
from corolistener.cli.common import session
from corolistener.cli.common.outputs import ShownSettings
from corolistener.cli.common.parser import Parser, complain, did_you_mean, whole_number
from corolistener.cli.settings import changing
from corolistener.cli.settings.changing import Version
from corolistener.core.model.config import NO_SERVICE
from corolistener.errors import CorolistenerError, RequestRefused
from corolistener.host import text_files
from corolistener.settings import editing, meanings, redaction, schema, shared
from corolistener.settings.types import LOCAL, Kind
from corolistener.settings.words import NONE, means_no_value
from corolistener.text import settings_text
from corolistener.wire import redact

ACTIONS = ("show", "get", "set", "unset", "edit", "diff", "restart")
EMPTY = "# The settings of all nodes. corolistener.toml(5) explains the keys.\n"
SERVICE = ("service.unit", "service.hook")


def add_arguments(parser: Parser) -> None:
    """Add the subcommands of `settings`."""
    verbs = parser.add_subparsers(dest="action", metavar="|".join(ACTIONS), required=True)
    show = verbs.add_parser("show", help="print the shared settings without secrets, and where they are not in effect")
    show.add_argument("version", metavar="VERSION", nargs="?", type=whole_number(), help="an earlier version")
    show.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    get = verbs.add_parser("get", help="print the value that this node has for a key")
    get.add_argument("key", metavar="KEY", help="such as vms.tolerate")
    put = verbs.add_parser("set", help="set keys on all nodes")
    words = "KEY=none clears a value; a secret is given as KEY=- (prompt or stdin) or KEY=@FILE"
    put.add_argument("words", metavar="KEY=VALUE", nargs="+", help=words)
    unset = verbs.add_parser("unset", help="remove keys from the shared settings, so that their defaults apply")
    unset.add_argument("keys", metavar="KEY", nargs="+")
    edit = verbs.add_parser("edit", help="change the shared settings with $VISUAL or $EDITOR")
    edit.add_argument("--file", metavar="FILE", help="replace them by this file instead; - reads stdin")
    diff = verbs.add_parser("diff", help="show the last change, all changes since VERSION, or what FILE would change")
    diff.add_argument("other", metavar="FILE|VERSION", nargs="?")
    verbs.add_parser("restart", help="restart the daemons on which a setting waits for that, one after the other")
    for changes in (put, unset, edit):
        changes.add_argument("--restart", action="store_true", help="then run `settings restart` without asking")


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return its exit status."""
    status = dict(zip(ACTIONS, (_run_show, _run_get, _run_set, _run_unset, _run_edit, _run_diff, _run_restart), strict=True))[
        args.action
    ](args)
    return _run_restart(args) if "restart" in args and not status else status


def _run_restart(args: argparse.Namespace) -> int:
    from corolistener.cli.settings import restarting

    return restarting.run(args) if args.action == "restart" else restarting.offer_restart(args)


# -- reading


def _run_show(args: argparse.Namespace) -> int:
    found = changing.read_version(args.config, args.version)
    state = _fetch_settings_status(args.config) if args.version is None else None
    if args.json:
        listed = redaction.fence_agents_in(found.tables)
        agents: list[object] = [each | {"options": redaction.mask_agent_options(each.get("options", {}))} for each in listed]
        values = redaction.mask_secrets(redaction.flatten_tables(found.tables))
        nodes = state["nodes"] if state else []
        shown = ShownSettings(version=found.id.version, origin=found.origin, values=values, agents=agents, nodes=nodes)
        print(json.dumps(shown, indent=2))
        return 0
    if found.id.sha256:
        print(f"# version {found.id.version}" + (f", {found.origin}" if found.origin else ""))
    else:
        print(f"# no shared settings yet: this node has only its own file, {changing.own_settings_path(args.config)}")
    for line, _ in _lines_with_values(found):
        print(line)
    for _, line in settings_text.node_remarks(state, changing.own_settings_path(args.config)) if state else ():
        print(f"# {line}")
    return 0


def _fetch_settings_status(config: str | None) -> SharedSettings | None:
    try:
        with session.open_reader(config) as daemon:
            session.warn_of_state(daemon.status(), as_json=True)
            state: SharedSettings = daemon.request("settings-status", {})
    except CorolistenerError as error:
        complain(f"{error}; showing only this node's copy")
        return None
    return state


def _lines_with_values(version: Version) -> list[tuple[str, object]]:
    """Return the line for each key and agent, with its real value. Two passwords have the same line."""
    values = dict(sorted(redaction.flatten_tables(version.tables).items()))
    lines = [
        (f"{key} = {redaction.format_toml_value(shown)}", values[key]) for key, shown in redaction.mask_secrets(values).items()
    ]
    return [*lines, *((redaction.format_agent_line(agent), agent) for agent in redaction.fence_agents_in(version.tables))]


def _run_get(args: argparse.Namespace) -> int:
    _require_key_type(args.key)
    changing.read_version(args.config)  # a user who cannot read the shared settings would get the default
    settings = session.load_settings(args.config)
    (table, key) = args.key.split(".")
    value = getattr(getattr(settings, table), key)
    if value is None:
        complain(f"{args.key} is not set")
        return 1
    print(redaction.format_unquoted(redaction.mask_secrets({args.key: value})[args.key]), flush=True)
    if args.key in settings.shared.overridden:
        complain("{}:{} overrides the shared value".format(*settings.file_and_line_of(args.key)))
    return 0


def _run_diff(args: argparse.Namespace) -> int:
    present = changing.read_version(args.config)
    if args.other is None or re.fullmatch("[0-9]{1,15}", args.other):
        since = max(present.id.version - 1, 0) if args.other is None else int(args.other)
        old = _lines_with_values(changing.read_version(args.config, since))
        new = _lines_with_values(present)
    else:
        old = _lines_with_values(present)
        new = _lines_with_values(_read_settings_file(args.other))
    changes = [*((each[0], "-") for each in old if each not in new), *((each[0], "+") for each in new if each not in old)]
    for line, sign in sorted(changes, key=lambda each: each[0].split()[0]):
        print(sign, line)
    return 0


def _read_settings_file(path: str) -> Version:
    return changing.parse_version(text_files.read(path, shared.MOST, "shared settings"), path)


# -- changing


def _require_key_type(key: str) -> Kind:
    """Return the type of a key. Raises RequestRefused if there is no such key."""
    known = redaction.kinds_by_key()
    if key.startswith(redaction.AGENTS):
        raise RequestRefused("bad-request", "fence agents have their own commands: see `corolistener fence agent --help`")
    if key not in known:
        short = next((f"; did you mean {each!r}?" for each in known if each.partition(".")[2] == key), "")
        hint = short or did_you_mean(key, known) or "; corolistener.toml(5) lists them, and they are written as TABLE.KEY"
        raise RequestRefused("bad-request", f"there is no setting {redact.mask_message(repr(key))[:82]}{hint}")
    return known[key]


def _run_set(args: argparse.Namespace) -> int:
    words = args.words
    if len(words) == 2 and "=" not in words[0]:
        words = ["=".join(words)]
    if {word for word in words[1:] if "=" not in word}.difference(redaction.kinds_by_key()):  # it may be a part of a password
        raise RequestRefused("bad-request", "expected KEY=VALUE in each argument: put a value with blanks in quotes")
    values: dict[str, object] = {}
    for key, equals, given in (word.partition("=") for word in words):
        kind = _require_key_type(key)
        if key in schema.KNOWN.keys_with_traits(LOCAL):
            raise RequestRefused("bad-request", f"{key} cannot be shared: set it in {changing.own_settings_path(args.config)}")
        if key in values or not (equals or redaction.is_secret(kind)):
            raise RequestRefused("bad-request", f"{key} needs exactly one value, as in {key}=VALUE: expected {kind.expected}")
        values[key] = _parse_value(key, kind, given if equals else "-")
    return _apply_values(args, values)


def _parse_value(key: str, kind: Kind, given: str) -> object:
    """Return the value that an argument means for the key; None removes the key. Raises RequestRefused."""
    if means_no_value(given):
        return _cleared_value(key, kind)
    read = changing.read_indirect_value(key, given)
    if read is None and (redaction.is_secret(kind) or redaction.has_password(given)):
        raise changing.exposed_secret_error(key)
    value = meanings.parse_typed_value(
        key, kind, json.dumps(read, ensure_ascii=False) if redaction.is_secret(kind) else read or given
    )
    if value is None:
        found = "something else" if kind.secret or read else redact.mask_message(repr(given))[:200]
        raise RequestRefused("bad-request", f"{key}: expected {kind.expected}, found {found}")
    return value


def _cleared_value(key: str, kind: Kind) -> object:
    """Return the value of KEY=none. Raises RequestRefused if the key always has a value."""
    table, name = key.split(".")
    value = meanings.parse_typed_value(key, kind, NONE)
    if value is None and getattr(schema.TABLES[table](), name) is not None:
        default = f"`corolistener settings unset {key}` restores the default"
        raise RequestRefused("bad-request", f"{key} cannot be {NONE}: expected {kind.expected}; {default}")
    return value


def _run_unset(args: argparse.Namespace) -> int:
    for key in args.keys:
        _require_key_type(key)
    _apply_values(args, dict.fromkeys(args.keys))
    settings = session.load_settings(args.config)
    for key in args.keys:
        if key in settings.lines and key not in settings.shared.keys:
            complain("{}:{} still sets {}".format(*settings.file_and_line_of(key), key))
    return 0


def _apply_values(args: argparse.Namespace, values: dict[str, object]) -> int:
    before = changing.read_version(args.config)

    def with_changed_values(base: Version) -> str:
        present = redaction.flatten_tables(base.tables)
        changes = {key: value for key, value in values.items() if present.get(key) != value}
        return editing.with_values(base.text, changes) if changes else base.text

    changing.apply_edit(args.config, with_changed_values, values)
    _warn_of_former_service(args.config, before)
    return 0


def _warn_of_former_service(config: str | None, before: Version) -> None:
    """Warn if another service is now watched. As after a reload, the daemon does not stop the former service."""
    old = redaction.flatten_tables(before.tables)
    new = redaction.flatten_tables(changing.read_version(config).tables)
    for key in SERVICE:
        if old.get(key, NO_SERVICE) not in (NO_SERVICE, new.get(key)):
            complain(f"{old[key]} is no longer controlled: if it still runs on the master, stop it there")


def _run_edit(args: argparse.Namespace) -> int:
    if args.file is not None:
        changing.submit_text(args.config, _read_nonempty_settings(args.file), None)
        return 0
    base = changing.read_version(args.config)
    session.request(args.config, "settings-status", {})  # fail before the user has typed anything
    path = Path(tempfile.mkdtemp(prefix="edit-", dir=session.load_settings(args.config).paths.run), "shared.toml")
    path.touch(0o600)
    path.write_text(shown := base.text or EMPTY, encoding="utf-8")
    try:
        _run_editor(path)
        changing.submit_text(
            args.config, base.text if path.read_bytes() == shown.encode() else _read_nonempty_settings(str(path)), base
        )
    except BaseException:
        if path.exists() and path.read_bytes() != shown.encode():
            complain(f"your text is kept in {path}: `settings diff FILE` compares it, `settings edit --file FILE` applies it")
        else:
            shutil.rmtree(path.parent)
        raise
    shutil.rmtree(path.parent)
    _warn_of_former_service(args.config, base)
    return 0


def _read_nonempty_settings(path: str) -> str:
    """Return the text of a file. An empty file is refused, because it would remove the cloud IP and all fence agents."""
    found = _read_settings_file(path)
    if not _lines_with_values(found):
        raise RequestRefused("bad-request", f"{path} sets nothing; `settings unset` and `fence agent remove` remove settings")
    return found.text


def _run_editor(path: Path) -> None:
    editor = os.environ.get("VISUAL") or os.environ.get("EDITOR") or shutil.which("editor") or "vi"
    if status := subprocess.run(["sh", "-c", f"{editor} {shlex.quote(str(path))}"], check=False).returncode:
        raise RequestRefused("cancelled", f"the editor {editor!r} has ended with status {status}; nothing was changed")
