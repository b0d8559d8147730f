"""Show, compare, pull, push or revert corosync.conf; add a quorum device; generate or rotate the shared key."""

import argparse
import base64
import contextlib
import getpass
import hashlib
import json
import os
import shlex
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from corolistener.answers.status import RolledBack
from corolistener.cli.common import session
from corolistener.cli.common.outputs import ConfigVersion
from corolistener.cli.common.parser import Parser, complain, whole_number
from corolistener.errors import ConfigError, CorolistenerError, RequestRefused
from corolistener.text import render

if TYPE_CHECKING:
    from corolistener.effects.peer.pull import Pull, PullResult
    from corolistener.host.corosync_conf import Version, Versions

ACTIONS = ("show", "diff", "log", "pull", "push", "revert", "keygen", "qdevice")
PUSHED = "pushed file"
"""Placeholder for the file name in the daemon's errors about `config push`. The daemon gets only the file's content."""
TOKEN_FILE = "read the token from a file that only its owner can read"
TOKEN_MOST = 4096
"""The maximum number of bytes to read for a token."""
TEXT_MOST = 512 * 1024
"""The maximum file size for `config push`, in bytes. The base64-encoded file must fit into one request to the daemon."""


def add_arguments(parser: Parser) -> None:
    """Add the subcommands of `config`."""
    verbs = parser.add_subparsers(dest="action", metavar="|".join(ACTIONS), required=True)
    show = verbs.add_parser("show", help="print corosync.conf, or a saved version of it")
    show.add_argument("version", metavar="VERSION", nargs="?", type=whole_number())
    diff = verbs.add_parser("diff", help="show the last change, all changes since VERSION, or what pushing FILE would change")
    diff.add_argument("other", metavar="FILE|VERSION", nargs="?")
    log = verbs.add_parser("log", help="list the versions saved on this node")
    log.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    pull = verbs.add_parser("pull", help="fetch the newest file from the other nodes, before corosync starts")
    pull.add_argument("--from", dest="source", metavar="ADDRESS", default="", help="ask only this node")
    token = pull.add_mutually_exclusive_group()
    token.add_argument(
        "--token", default="", help="also fetch the key; give - to be prompted for the token from `corolistener node add`"
    )
    token.add_argument("--token-file", metavar="FILE", help=TOKEN_FILE)
    pull.add_argument("--force", action="store_true", help="with --from: accept a file that is older or from another cluster")
    pull.add_argument(
        "--settings", action="store_true", help="with --from: replace the local settings with the other node's settings"
    )
    push = verbs.add_parser("push", help="replace the file on every node, as one transaction")
    push.add_argument("file", metavar="FILE", help="- reads stdin")
    revert = verbs.add_parser("revert", help="restore a saved version on every node, under a new version number")
    revert.add_argument("version", metavar="VERSION", type=whole_number())
    keygen = verbs.add_parser("keygen", help="generate the shared key that authenticates nodes in `config pull`")
    how = keygen.add_mutually_exclusive_group()
    how.add_argument("--force", action="store_true", help="replace the current key, on this node only")
    how.add_argument("--rotate", action="store_true", help="give all nodes a new key and new certificates while they run")
    how.add_argument("--tls", action="store_true", help="generate this node's live migration certificates from the current key")
    qdevice = verbs.add_parser("qdevice", help="add a quorum device that decides between two nodes, or remove it")
    which = qdevice.add_mutually_exclusive_group(required=True)
    which.add_argument("host", metavar="HOST", nargs="?", help="the machine outside the cluster that runs corosync-qnetd")
    which.add_argument("--remove", action="store_true", help="remove the device; two nodes get two_node again")
    qdevice.add_argument(
        "--port", type=whole_number(1, 65535), metavar="N", help="the TCP port of corosync-qnetd (default: 5403)"
    )
    qdevice.add_argument("--no-tls", action="store_true", help="use no certificates; only for a trusted network")


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return its exit status."""
    actions = dict(
        zip(
            ACTIONS, (_run_show, _run_diff, _run_log, _run_pull, _run_push, _run_revert, _run_keygen, _run_qdevice), strict=True
        )
    )
    return actions[args.action](args)


def _run_show(args: argparse.Namespace) -> int:
    from corolistener.host.corosync_conf import Versions

    versions = Versions(session.load_settings(args.config).cluster.corosync_conf)
    text = versions.read_bytes() if args.version is None else versions.read_saved_version(args.version)
    if sys.stdout.isatty():
        print(text.decode(errors="replace").replace("\r\n", "\n"), end="")
    else:
        sys.stdout.buffer.write(text)
    return 0


def _run_diff(args: argparse.Namespace) -> int:
    from corolistener.coroconf.successor import diff
    from corolistener.host.corosync_conf import Versions

    path = session.load_settings(args.config).cluster.corosync_conf
    versions = Versions(path)
    other = args.other
    if other is None:
        kept = [version for version in _list_versions(versions) if not version.current]
        if not kept:
            raise RequestRefused("nothing-kept", f"no earlier version of {path} is kept here")
        other = str(kept[-1].id.version)
    if other.isascii() and other.isdigit():
        sides = (versions.read_saved_version(int(other)), _read_current_or_warn(versions), f"{path}.{other}", path)
    else:
        sides = (_read_current_or_warn(versions), _read_conf_argument(other), path, other)
    text = diff(*sides)
    print(text, end="\n" if text else "")
    return 0


def _read_current_or_warn(versions: "Versions") -> bytes:
    """Return the content of corosync.conf, or b"" if the file cannot be read. Prints an error if it is
    unreadable or invalid."""
    try:
        versions.read_current_version()
    except ConfigError as error:
        _complain_with_pull_hint(error)
    return _read_conf_or_empty(versions.path)


def _list_versions(versions: "Versions") -> "list[Version]":
    """Return the saved versions of corosync.conf and the current file.

    If the current file is unusable, print an error and omit the file.
    """
    try:
        versions.read_current_version()
    except ConfigError as error:
        _complain_with_pull_hint(error)
        return versions.list_saved()
    return versions.list_all()


def _complain_with_pull_hint(error: ConfigError) -> None:
    complain(f"{error}; `corolistener config pull --from ADDRESS` fetches the file of another node")


def _run_log(args: argparse.Namespace) -> int:
    from corolistener.confchange.reading import parse_cluster
    from corolistener.host.corosync_conf import Versions

    here = Versions(session.load_settings(args.config).cluster.corosync_conf)
    versions = _list_versions(here)
    undone = _fetch_rollbacks(args, here)
    if args.json:
        rows = [
            ConfigVersion(
                version=v.id.version,
                sha256=v.id.sha256,
                path=str(v.path),
                modified=v.modified,
                current=v.current,
                rolled_back=undone.get(v.id.version),
            )
            for v in versions
        ]
        print(json.dumps(rows, indent=2))
        return 0
    for version in versions:
        when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(version.modified))
        mark = "  in use" if version.current else ""
        if told := undone.get(version.id.version):
            nodes = parse_cluster(version.path.read_bytes()).nodes
            mark += f"  {render.describe_rollback(told, {each.id: each.name for each in nodes})}"
        print(f"{version.id.version:>8}  {when}  {version.id.sha256[:8]}  {version.path}{mark}")
    return 0


def _fetch_rollbacks(args: argparse.Namespace, versions: "Versions") -> dict[int, RolledBack]:
    """Return the rollbacks of corosync.conf, keyed by the version that was rolled back.

    Completed rollbacks are read from disk. A rollback in progress is read from the daemon's status.
    """
    found: dict[int, RolledBack] = {
        each.version: {"version": each.version, "to": each.to, "lost": list(each.lost), "ms_ago": each.ms_ago, "done": True}
        for each in versions.read_rollbacks()
    }
    with contextlib.suppress(CorolistenerError), session.open_reader(args.config) as daemon:
        session.warn_of_panic(status := daemon.status())
        if told := status["rolled_back"]:
            found[told["version"]] = told
    return found


def _run_pull(args: argparse.Namespace) -> int:
    """Fetch corosync.conf from the other nodes, and return the exit status.

    If no node answers, the status is 0, because the whole cluster may be booting. However, if --from names a node and that node
    does not answer, the status is 1.
    """
    from corolistener.effects.keys.keys import AUTHKEY
    from corolistener.effects.peer.pull import REACH_S, Pull, Pulled, pull_and_install
    from corolistener.settings import machine_keys
    from corolistener.settings.schema import PATH

    if (args.token or args.token_file or args.force or args.settings) and not args.source:
        raise RequestRefused("bad-request", "--token, --force and --settings need --from, the node to ask")
    token = read_join_token(args)
    cluster = session.load_settings(args.config).cluster
    keys = (Path(cluster.key_file), AUTHKEY)
    own = Path(args.config or PATH)
    settings = own if args.settings or (args.source and not own.exists()) else None
    wanted = Pull(Path(cluster.corosync_conf), keys, cluster.pull_port, args.source, token, args.force, settings=settings)
    wanted = replace(wanted, adapted=lambda copied: machine_keys.merge_own_values(own, copied))
    before = _read_conf_or_empty(wanted.conf)
    if not args.source:
        wanted = replace(wanted, connect_s=REACH_S)
    found = _adopt_majority_conf(wanted, pull_and_install(wanted))
    if args.token not in ("", "-"):
        complain("other users can see this token in the process list: give --token - or --token-file FILE")
    _report_pull(found)
    _renew_certificates_if_moved(wanted, found, before)
    return 1 if found.result is Pulled.REFUSED or (args.source and found.result is Pulled.UNANSWERED) else 0


def _renew_certificates_if_moved(wanted: "Pull", found: "PullResult", before: bytes) -> None:
    """Renew this node's certificates if the pull has replaced the file `before`, and has changed the node's addresses."""
    me = next(filter(None, (each.here for each in found.answers)), None)
    after = _read_conf_or_empty(wanted.conf)
    if me is not None and after != before:
        from corolistener.cli.common import tls

        tls.renew_for_new_addresses(wanted.key_paths, me, before, after)


def _read_conf_or_empty(conf: Path) -> bytes:
    """Return the content of corosync.conf, or b"" if the file cannot be read."""
    from corolistener.host.corosync_conf import Versions

    try:
        return Versions(conf).read_bytes()
    except ConfigError:
        return b""


def _adopt_majority_conf(wanted: "Pull", found: "PullResult") -> "PullResult":
    """Replace the local file if most nodes have other ring settings under the same version. Return the updated report."""
    from corolistener.effects.config.outvoted import install_majority_file
    from corolistener.effects.peer.pull import Pulled
    from corolistener.host.corosync_conf import Versions

    if wanted.source or found.result is not Pulled.CURRENT or all(each.id == found.local for each in found.answers):
        return found
    versions = Versions(wanted.conf)
    if (lost := install_majority_file(wanted, versions)) is None:
        return found
    warning = f"most nodes have other ring settings: the local file was moved to {lost.kept}"
    return replace(found, result=Pulled.INSTALLED, chosen=versions.read_current_version().id, warnings=(warning,))


def _report_pull(found: "PullResult") -> None:
    """Print the failures, the warnings, the written files and the result of a pull."""
    for address, why in found.failures:
        complain(f"{address}: {why}")
    for warning in found.warnings:
        complain(warning)
    for path in found.keys:
        print(f"wrote {path}")
    for path in found.settings:
        print(f"wrote {path}, copied from {found.answers[0].address}: adapt the values that differ on this machine")
    print(render.describe_pull_result(found.result.value, found.local, found.chosen))


def read_join_token(args: argparse.Namespace) -> str:
    """Return the join token from `--token` or `--token-file`, or "" if neither is given. Raises ConfigError, RequestRefused."""
    if args.token_file:
        return _read_token_file(Path(args.token_file))
    if args.token != "-":
        return str(args.token)
    try:
        text = getpass.getpass("join token: ") if sys.stdin.isatty() else sys.stdin.readline(TOKEN_MOST)
    except EOFError:  # Ctrl-D
        text = ""
    if not text.strip():
        raise RequestRefused("bad-request", "there is no token on standard input")
    return text.lstrip("\ufeff").strip()


def _read_token_file(path: Path) -> str:
    from corolistener.host import files, text_files

    try:
        data, look = files.read_limited(path, TOKEN_MOST)
    except OSError as error:
        raise ConfigError(str(path), 0, error.strerror or str(error)) from None
    if look.st_mode & 0o077:
        mend = shlex.join(["chmod", "0600", str(path)])
        raise ConfigError(str(path), 0, f"others may read this token (mode {look.st_mode & 0o7777:04o}): {mend}")
    return text_files.decode(data, str(path), "replace").strip()


def _run_push(args: argparse.Namespace) -> int:
    pushed = _read_conf_argument(args.file)
    if version := _version_if_in_force(args.config, pushed):
        print(f"nothing to change: version {version} is in force")
        return 0
    _refuse_qnetd_namesake(args, lambda _: pushed)
    text = base64.b64encode(pushed).decode()
    try:
        return _request_change(args, "config-push", {"text": text})
    except RequestRefused as refused:
        named = refused.why.startswith(f"{PUSHED}:") and args.file != "-"
        raise RequestRefused(refused.code, args.file + refused.why.removeprefix(PUSHED) if named else refused.why) from None


def _version_if_in_force(config: str | None, pushed: bytes) -> int:
    """Return the version of `pushed` if all members have this file already, or 0. A local edit is still overwritten."""
    if pushed != _read_conf_or_empty(Path(session.load_settings(config).cluster.corosync_conf)):
        return 0
    with session.open_admin(config) as daemon:
        status = daemon.status()
    if status["file"]["sha256"] == hashlib.sha256(pushed).hexdigest() and session.is_conf_agreed(status):
        return status["file"]["version"]
    return 0


def _run_revert(args: argparse.Namespace) -> int:
    _refuse_qnetd_namesake(args, lambda versions: versions.read_saved_version(args.version))
    return _request_change(args, "config-revert", {"version": args.version})


def _refuse_qnetd_namesake(args: argparse.Namespace, wanted: "Callable[[Versions], bytes]") -> None:
    """Refuse a file whose new quorum device serves another cluster of this name. The daemon reports an invalid file."""
    from corolistener.cli.setup import qnetd
    from corolistener.coroconf.facts import qnetd_of
    from corolistener.coroconf.tree import parse
    from corolistener.host.corosync_conf import Versions

    with contextlib.suppress(ConfigError):
        versions = Versions(session.load_settings(args.config).cluster.corosync_conf)
        if why := qnetd.objection_to_change(parse(versions.read_bytes()), qnetd_of(parse(wanted(versions)))):
            raise RequestRefused("refused", why)


def _request_change(args: argparse.Namespace, verb: str, arguments: dict[str, object]) -> int:
    session.change_corosync_conf(args.config, verb, arguments)
    return 0


def _run_qdevice(args: argparse.Namespace) -> int:
    from corolistener.cli.setup import qdevice

    return qdevice.run(args)


def _run_keygen(args: argparse.Namespace) -> int:
    from corolistener.cli.common import migration_address, tls
    from corolistener.cli.setup import rotate, steps
    from corolistener.effects.keys import keys

    if args.rotate:
        return rotate.run(args)
    if args.tls:
        found = session.load_settings(args.config)
        if not tls.needed_credentials(found):
            raise RequestRefused("no-vms", "the settings do not enable VM migration over TLS: set [vms] uri first")
        document = steps.read_corosync_conf(args)
        new_address = tls.set_migration_host(found, document)
        opened = False
        try:
            opened = tls.set_up_certificates(found, steps.key_paths(found), document)
        finally:  # a repetition would find the line, and restart nothing
            if new_address and not tls.has_restarted_driver(opened):
                migration_address.restart_libvirt_if_idle()
        return 0
    path = session.load_settings(args.config).cluster.key_file
    supersedes_authkey = os.path.exists(keys.AUTHKEY) and not os.path.exists(path)
    keys.generate_key(Path(path), args.force)
    print(f"wrote {path}: copy it to every node, readable only by root, and restart corolistener there", flush=True)
    if supersedes_authkey:
        complain(
            f"this node now uses {path} instead of {keys.AUTHKEY}, so pulls and `leave --remove` fail between it and others"
        )
        complain("to keep the new key, copy it, and run `corolistener config keygen --tls` on every host of VMs")
        complain(f"to undo this, run `rm {shlex.quote(path)}`; if corolistener has restarted meanwhile, restart it again")
        complain("after that, `corolistener config keygen --rotate` gives all nodes of a running cluster a new key")
    return 0


def _read_conf_argument(file: str) -> bytes:
    """Read a file named on the command line, or stdin for "-". Raises ConfigError."""
    from corolistener.host import text_files

    return text_files.read(file, TEXT_MOST, "a corosync.conf")
