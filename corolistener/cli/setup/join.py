"""Add this machine to the cluster that ADDRESS belongs to. Needs a token from `corolistener init` or `node add`."""

import argparse
import contextlib
import shlex
import socket
from dataclasses import replace
from pathlib import Path

from corolistener.cli.checks.time_limits import remote_timeout_s
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, complain, split_nonempty_list
from corolistener.cli.setup import config, import_, mirroring, repeated, steps, terms
from corolistener.client import ClientError
from corolistener.core.protocol import commands
from corolistener.coroconf.facts import Facts, read_facts
from corolistener.coroconf.imported import startable
from corolistener.coroconf.tree import parse
from corolistener.effects.peer import settings_files
from corolistener.effects.peer.pull import (
    CLOSED,
    TOO_OLD,
    Answered,
    Newcomer,
    Pull,
    Pulled,
    PullResult,
    TermsFirst,
    ask_removal,
    pull_and_install,
    query_other_nodes,
)
from corolistener.effects.peer.pull_server import ADMIT_S
from corolistener.errors import CorolistenerError, RequestRefused
from corolistener.host import systemd
from corolistener.host.local_node import find_own_node_id, own_addresses
from corolistener.host.resolver import parse_ip_address, resolve_ring_addresses
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings
from corolistener.settings.words import NONE
from corolistener.text import render
from corolistener.wire.pull import parse_token

ASK_S = ADMIT_S + 10
"""Timeout of the join request in seconds. It includes time for queueing, because concurrent joins are processed one by one."""
LISTED = "the member may have added this machine to the nodelist: to undo that, run `corolistener node remove {}` on the member"


def add_arguments(parser: Parser) -> None:
    """Add the arguments ADDRESS, --token-file, --address, --mirror, --vms, --dry-run, --yes and --timeout."""
    parser.add_argument("source", metavar="ADDRESS", help="a ring address of a running cluster node")
    parser.add_argument(
        "--token-file", metavar="FILE", help=f"{config.TOKEN_FILE}; default: prompt for it, or read it from stdin"
    )
    parser.add_argument("--address", metavar="A,...", default="", help="this node's ring addresses, one for each link")
    mirror = "this node's volume group for mirrors, or 'none' (default: the name that the member uses)"
    parser.add_argument("--mirror", metavar="GROUP", type=mirroring.parse_group_or_none, help=mirror)
    parser.add_argument("--vms", choices=(NONE,), help="run no VMs on this node, which then needs no libvirt")
    steps.add_common_options(parser)


def run(args: argparse.Namespace) -> int:
    """Add this machine to the cluster, and return the exit status.

    Raises RequestRefused, ConfigError, EffectError. A failed setup leaves this machine unchanged.
    """
    found = steps.load_settings(args)
    conf = Path(found.cluster.corosync_conf)
    present = steps.read_local_cluster(conf)
    terms.refuse_unusable_options(args)
    if present is not None:
        _require_same_cluster(args, conf, present)
        if not steps.is_set_up(args, found):
            return _join_imported_cluster(args, found, present)
        if steps.was_interrupted(found):
            return _finish_interrupted_join(args, present)
        return _start_without_changes(args, present)
    newcomer = Newcomer(_parse_ring_addresses(args.address), socket.gethostname(), steps.require_corosync_version())
    plan = [
        f"fetch corosync.conf, the key and the settings from {args.source}, which adds this machine to the nodelist",
        f"write {conf}, {steps.settings_file(args)} and the key; existing files are backed up",
        *(f"if the cluster manages VMs: {line}" for line in steps.vm_plan_lines() if args.vms != NONE),
        "if the cluster has mirrors, hide them from this machine's LVM; if it has a quorum device, start its client",
        *steps.start_plan_lines(vms=None),
    ]
    if not steps.confirm_plan(args, plan):
        return 0 if args.dry_run else 1
    wanted = _prepare_pull(args, found, newcomer)
    fetched = list[Answered]()
    try:
        steps.set_up_or_roll_back(args, lambda: _meet_terms_and_fetch(args, wanted, fetched), _files_to_replace(wanted))
    except BaseException as error:
        if fetched and fetched[0].here is not None:
            _undo_join(wanted, fetched[0].here, fetched[0].text)
        elif not isinstance(error, RequestRefused):  # the message of RequestRefused already tells the user what to do
            complain(LISTED.format(shlex.quote(newcomer.name)))
        raise
    facts = steps.read_local_cluster(conf)
    assert facts is not None, "the pull has installed corosync.conf"
    return _await_membership(args, facts)


def _meet_terms_and_fetch(args: argparse.Namespace, wanted: Pull, fetched: list[Answered]) -> None:
    """Meet the cluster's terms, and fetch its files. The answer is added to `fetched`, for the undo after a failure."""
    group = args.mirror if mirroring.is_requested(args) else None
    print(f"asking {wanted.source}", flush=True)
    try:
        fetched.append(_fetch_cluster_files(replace(wanted, asks_terms=True)))
    except TermsFirst as first:
        group = terms.check_and_choose_group(args, first.terms) or group
        fetched.append(_fetch_cluster_files(wanted))
    _set_machine_keys(args, group)


def _set_machine_keys(args: argparse.Namespace, group: str | None) -> None:
    """Set the keys that describe this machine, because its own file is a copy of the member's."""
    steps.set_own_settings(args, {mirroring.GROUP: group, "vms.enabled": False if args.vms == NONE else None})
    if group is not None:
        print(f"this node keeps its copies of mirrors in the volume group {group}")


def _prepare_pull(args: argparse.Namespace, found: Settings, newcomer: Newcomer | None) -> Pull:
    """Read the join token, and return the parameters for fetching the cluster's files. Raises ConfigError, RequestRefused."""
    args.token = "" if args.token_file else "-"
    token = config.read_join_token(args)
    parse_token(token)  # reject a malformed token before anything is changed
    return Pull(
        Path(found.cluster.corosync_conf),
        steps.key_paths(found),
        found.cluster.pull_port,
        args.source,
        token,
        timeout_s=ASK_S,
        settings=steps.settings_file(args),
        newcomer=newcomer,
    )


def _undo_join(wanted: Pull, place: NodeId, text: bytes) -> None:
    """Undo a failed join: ask the member at ADDRESS to remove this machine from the nodelist. `place` is its node id.

    If the request fails, print the command that removes the node manually. `text` is the cluster's corosync.conf.
    """
    try:
        ask_removal(wanted, place)
        print("this machine is removed from the nodelist again")
    except CorolistenerError as error:
        word = commands.node_argument(place, {node.nodeid: node.name for node in read_facts(parse(text)).nodes})
        mend = f"run `join` again, or `corolistener node remove {word}` on a member"
        complain(f"this machine is still in the nodelist ({error}): {mend}")


def _files_to_replace(wanted: Pull) -> tuple[Path, ...]:
    """Return the files that `_fetch_cluster_files` may write."""
    assert wanted.settings is not None
    return (
        wanted.conf,
        wanted.settings,
        settings_files.shared_settings_path(wanted.settings),
        *wanted.key_paths,
    )


def _join_imported_cluster(args: argparse.Namespace, found: Settings, present: Facts) -> int:
    """Set up corolistener on a machine that is already in the corosync cluster, after `corolistener import` on another node."""
    import_.refuse_other_vm_managers()
    steps.require_corosync_version()
    restart = bool(startable(steps.read_corosync_conf(args))[1])  # the fetched file has the lines that corosync 3 needs
    if steps.was_interrupted(found) and not steps.may_corosync_run_cluster(present.cluster_name):
        restart = True  # a `join` was killed between corosync.conf and the key or the settings
    plan = [
        f"fetch the key and the settings from {args.source}, and its corosync.conf if it differs; earlier files are kept",
        *steps.start_plan_lines(vms=None, corosync=restart),
    ]
    if not steps.confirm_plan(args, plan):
        return 0 if args.dry_run else 1
    wanted = _prepare_pull(args, found, None)
    steps.set_up_or_roll_back(
        args, lambda: _meet_terms_and_fetch(args, wanted, []), _files_to_replace(wanted), corosync=restart
    )
    return steps.poll_status_until_done(args, lambda status: import_.join_progress(status, others=True), steps.HINT)


def _require_same_cluster(args: argparse.Namespace, conf: Path, present: Facts) -> None:
    """Raise RequestRefused unless the local nodelist contains both this machine and the member at ADDRESS."""
    members = {address for node in present.nodes for address in node.addresses}
    if find_own_node_id(present.nodes) is None:
        raise steps.other_cluster_error(conf, present)
    source_ips = resolve_ring_addresses([args.source])[args.source]
    if not any(source_ips & ips for ips in resolve_ring_addresses(members).values()):
        why = f"this machine is in cluster {present.cluster_name} already, and {args.source} is no ring address of its nodes"
        mend = "`corolistener node list` shows them; docs/guide/operations.md says how a node leaves its cluster"
        raise RequestRefused("other-cluster", f"{why}, so nothing was changed: {mend}")


def _finish_interrupted_join(args: argparse.Namespace, present: Facts) -> int:
    """Handle a machine that has fetched the cluster's files, but has not set up libvirt and the units."""

    def apply_options() -> None:
        if args.vms == NONE or args.mirror is not None:
            _set_machine_keys(args, args.mirror if mirroring.is_requested(args) else None)

    steps.finish_interrupted_setup(args, present, apply_options)
    return 0 if args.dry_run else _await_membership(args, present)


def _start_without_changes(args: argparse.Namespace, present: Facts) -> int:
    """Handle a machine that already has the cluster's files: start the stopped units, and wait until the node is a member."""
    print(f"this machine already has the files of cluster {present.cluster_name}: no file is changed")
    vms = steps.load_settings(args).vms
    if args.mirror not in (None, vms.mirror_group or NONE):
        complain("--mirror is not applied, because this node has joined: `corolistener init --mirror GROUP` adds a group")
    if args.vms == NONE and vms.uri is not None:
        complain(f"--vms is not applied, because this node has joined: set [vms] enabled in {steps.settings_file(args)}")
    if args.address:
        repeated.warn_of_other_address(args.address, present)
    if args.dry_run:
        return 0
    others = not _has_gone_on_alone(args)
    if systemd.is_running():
        systemd.enable_and_restart(only_start=True)
    return _await_membership(args, present, others)


def _has_gone_on_alone(args: argparse.Namespace) -> bool:
    """Return whether this node has a quorum although all others are gone, as the survivor of a pair has."""
    with contextlib.suppress(ClientError), session.open_reader(args.config) as daemon:
        status = daemon.status()
        return status["quorate"] and sum(node["status"] == "joined" for node in status["nodes"]) == 1
    return False


def _await_membership(args: argparse.Namespace, facts: Facts, others: bool = True) -> int:
    me = find_own_node_id(facts.nodes)
    assert me is not None, "the file was installed for this node"
    if status := steps.await_membership(
        args, facts.cluster_name, me, others=others, hopeless=lambda: _ask_whether_removed(args, facts, me)
    ):
        return status
    steps.print_failover_verdict(args)
    return 0


def _ask_whether_removed(args: argparse.Namespace, facts: Facts, me: NodeId) -> str:
    """Ask the member at ADDRESS whether this machine was removed from the nodelist. Return an error message if so, else ""."""
    found = steps.load_settings(args)
    node = facts.node(me)
    wanted = Pull(Path(found.cluster.corosync_conf), steps.key_paths(found), found.cluster.pull_port, args.source)
    asked = query_other_nodes(replace(wanted, timeout_s=remote_timeout_s()))
    if node is None or asked.chosen is None or asked.answers[0].here is not None:
        return ""
    mend = f"`corolistener node add {','.join(node.addresses)} --id {me}` on a member, then `systemctl restart corosync` here"
    return f"this node is no longer in the cluster's nodelist, perhaps because another node was lost while it joined: {mend}"


def _parse_ring_addresses(text: str) -> tuple[str, ...]:
    """Parse the value of --address. Raises RequestRefused if any of the addresses does not belong to this machine."""
    given = split_nonempty_list(text) if text.strip() else []
    own = own_addresses()
    for each in given:
        if parse_ip_address(each) not in own:
            raise RequestRefused("bad-address", f"--address: this machine does not have {each!r}")
    return tuple(given)


def _fetch_cluster_files(wanted: Pull) -> Answered:
    """Fetch the cluster's files, print the written paths, and return the answer. Raises RequestRefused without a file."""
    found = pull_and_install(wanted)
    if found.result not in (Pulled.INSTALLED, Pulled.CURRENT):
        raise RequestRefused("no-file", _explain_failed_fetch(wanted, found))
    for warning in found.warnings:
        complain(warning)
    for path in (*found.keys, *found.settings):
        print(f"wrote {path}")
    print(render.describe_pull_result(found.result.value, found.local, found.chosen))
    return found.answers[0]


def _explain_failed_fetch(wanted: Pull, found: PullResult) -> str:
    """Return a message that explains why corosync.conf could not be fetched, and what to do."""
    if not found.failures:
        return "; ".join(found.warnings)
    why = found.failures[0][1].removeprefix("refused: ")
    if found.failures[0][1] != why:
        return f"{wanted.source} refuses: {why}"
    if why == TOO_OLD:
        return f"{wanted.source}: {why}"
    mend = f"is corolistener running there, and is TCP port {wanted.port} open?"
    if why == CLOSED and wanted.newcomer is not None:
        mend = LISTED.format(shlex.quote(wanted.newcomer.name))
    return f"{wanted.source}: {why}; {mend}"
