"""Make this machine the first node of a new cluster, and show how other nodes can join.

On a terminal, the user is asked for missing options. If this machine is already in a cluster, the join command for the other
nodes is shown again. No file is changed then, unless the options add VMs or softdog to a cluster of one node,
or mirrors to this node. A set-up that was interrupted is finished.
"""

import argparse
import asyncio
import contextlib
import io
import socket
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from corolistener.answers.changes import SharedSettings
from corolistener.cli.checks import outages
from corolistener.cli.checks.ring import CONSENSUS_PERCENT
from corolistener.cli.common import session, waiting
from corolistener.cli.common.parser import Parser, complain
from corolistener.cli.common.waiting import Seen
from corolistener.cli.settings import changing
from corolistener.cli.setup import (
    disk,
    former_cluster,
    init_options,
    mirroring,
    obstacles,
    qdevice_client,
    qnetd,
    repeated,
    steps,
)
from corolistener.cli.setup.init_options import CAVEAT, SOFTDOG, TIMERS, Wanted
from corolistener.client import ClientError
from corolistener.confchange.reading import config_id, parse_cluster
from corolistener.coroconf.facts import QNETD_PORT, Facts, qnetd_of, read_facts
from corolistener.coroconf.first import first_file
from corolistener.coroconf.rewrite import ARBITER_SYNC_MS, DEVICE_SYNC_MS, with_device
from corolistener.coroconf.tree import parse
from corolistener.effects.disk.formatting import Formatting
from corolistener.effects.isolation.ability import CALL_S
from corolistener.effects.keys import keys
from corolistener.effects.peer.settings_files import shared_settings_path
from corolistener.errors import RequestRefused
from corolistener.host import systemd
from corolistener.host.corosync_conf import Versions
from corolistener.host.local_node import find_own_node_id
from corolistener.host.nfs.mounts import is_isolatable, require_isolatable_share
from corolistener.host.nfs.trial import Unsafe, require_safe_server
from corolistener.host.storage_routes import shares_link_with_ring
from corolistener.settings import editing
from corolistener.settings.schema import Settings, Vms, load_with_diagnostics, shipped_file_path
from corolistener.settings.words import NONE
from corolistener.text.failover_time import describe_restart_time

WATCHDOG = ("fencing", "watchdog_timeout_ms")
ONE_LINK_MS = 120_000
ISOLATION = ("fencing", "isolation_watchdog_ms")
RESTART = ("fencing", "restart_ms")
RESTART_MARGIN_MS = 1000


def add_arguments(parser: Parser) -> None:
    """Add the options of `init`."""
    init_options.add_arguments(parser)


def run(args: argparse.Namespace) -> int:
    """Create a new cluster on this machine, and return the exit status.

    Raises RequestRefused, ConfigError, EffectError. A failed setup leaves this machine unchanged.
    """
    found = steps.load_settings(args)
    conf = Path(found.cluster.corosync_conf)
    present = steps.read_local_cluster(conf)
    if present is not None:
        return _run_in_existing_cluster(args, found, present)
    if steps.was_interrupted(found):  # the shared settings of that attempt would pass for the user's choices
        found = load_with_diagnostics(str(steps.settings_file(args)), b"", optional=True).settings or found
    steps.require_corosync_version()
    wanted = _choose_watchdog_timeouts(init_options.read_or_prompt(args, found), found)
    former_cluster.refuse_if_listed(_shared_places(args, wanted, found), wanted.addresses[0])
    example = Path(shipped_file_path(TIMERS[wanted.timers].example)).read_bytes()
    text = first_file(example, wanted.cluster, socket.gethostname(), wanted.addresses, str(conf), nodeid=1)
    if args.qdevice:
        if why := qdevice_client.why_unusable(args.qdevice, QNETD_PORT):
            raise RequestRefused("unfit", why)
        if why := qnetd.objection_to_new_cluster(args.qdevice, QNETD_PORT, wanted.cluster):
            raise RequestRefused("unfit", why)
        text = with_device(text, args.qdevice, QNETD_PORT, tls=False, path=str(conf))
    with disk.prepare_for_init(args, found, wanted.settings.get(("vms", "shared_storage"), ())) as (formatting, plan):
        wanted = _with_disk(wanted, formatting)
        new_settings = steps.first_shared_settings(args, wanted.settings)
        obstacles.refuse_for_cluster(steps.settings_file(args), new_settings, parse(text))
        plan += [*_plan_lines(args, conf, wanted, found), *_outage_plan_lines(wanted, found, read_facts(parse(text)))]
        if not steps.confirm_plan(args, plan):
            return 0 if args.dry_run else 1
        replaced = [steps.settings_file(args), shared_settings_path(steps.settings_file(args)), keys.AUTHKEY, conf]
        try:
            steps.set_up_or_roll_back(args, lambda: _write_files(args, conf, text, new_settings, formatting), replaced)
        except BaseException:
            if formatting is not None:
                formatting.delete_created_file()
            raise
    return _await_and_print_next_steps(args, read_facts(parse(text)), new=True)


def _shared_places(args: argparse.Namespace, wanted: Wanted, found: Settings) -> list[str]:
    """Return the storages and the heartbeat disk that the new cluster would use."""
    return [*_effective_vms_table(wanted, found).shared_storage, *filter(None, [args.disk, found.disk.device])]


def _with_disk(wanted: Wanted, formatting: Formatting | None) -> Wanted:
    if formatting is None:
        return wanted
    return wanted._replace(settings={**wanted.settings, ("disk", "device"): formatting.path})


def _effective_vms_table(wanted: Wanted, found: Settings) -> Vms:
    """Return the table [vms] with the hypervisor and the storages that it will have."""
    return replace(
        found.vms,
        uri=wanted.settings.get(("vms", "uri"), found.vms.uri),
        shared_storage=tuple(wanted.settings.get(("vms", "shared_storage"), found.vms.shared_storage)),
        mirrors=wanted.settings.get(mirroring.USED, found.vms.mirrors),
    )


def _choose_watchdog_timeouts(wanted: Wanted, found: Settings) -> Wanted:
    """Add a watchdog timeout that outlasts the reboot of a switch, if that takes ring and storage together.

    A node is reset in such an outage, unless it can isolate its VMs. So add the short timeout too, for the nodes that can.
    Mirrors can always be isolated, so they need no long timeout. A timeout of the user's stays.
    """
    vms = _effective_vms_table(wanted, found)
    storages = vms.shared_storage
    init_options.trigger_automounts(storages)
    suitable = outages.could_isolate(vms)
    if suitable:
        try:
            for server in sorted({require_isolatable_share(each).server for each in storages if is_isolatable(each)}):
                asyncio.run(require_safe_server(server, CALL_S))
        except Unsafe as error:
            suitable = False
            wanted = wanted._replace(slow=str(error))
        except OSError as error:
            wanted = wanted._replace(slow=f"the trial of the NFS server fails ({error}); the daemon repeats it")
    settings = dict(wanted.settings)
    shares = [each for each in storages if not vms.is_mirror_storage(each)]
    if ".".join(WATCHDOG) in found.lines:
        return wanted
    if len(wanted.addresses) == 1 and shares_link_with_ring(shares, wanted.addresses[0]):
        settings[WATCHDOG] = ONE_LINK_MS
    if ".".join(ISOLATION) not in found.lines and suitable:
        settings |= _isolation_settings(wanted, found)
    return wanted._replace(settings=settings)


def _isolation_settings(wanted: Wanted, found: Settings) -> dict[tuple[str, str], int]:
    """Return the profile's short timeout. It must outlast `restart_ms`, which is shortened unless the user has set it."""
    short_ms = TIMERS[wanted.timers or "normal"].isolation_watchdog_ms
    least_ms = found.fencing.restart_ms + RESTART_MARGIN_MS
    if short_ms < least_ms and ".".join(RESTART) not in found.lines:
        return {ISOLATION: short_ms, RESTART: short_ms - RESTART_MARGIN_MS}
    return {ISOLATION: max(short_ms, least_ms)}


def _outage_plan_lines(wanted: Wanted, found: Settings, facts: Facts) -> list[str]:
    """Return the part of the plan that says what the watchdog's timeout means for VMs."""
    given = wanted.settings
    token_ms = facts.effective_token_ms
    if ("vms", "uri") not in given:
        return []
    settings = replace(
        found.with_least_lease(),
        vms=_effective_vms_table(wanted, found),
        disk=replace(found.disk, device=given.get(("disk", "device"), found.disk.device)),
    )
    timeout_ms = given.get(WATCHDOG, found.fencing.watchdog_timeout_ms)
    short_ms = given.get(ISOLATION, found.fencing.isolation_watchdog_ms)
    fencing = replace(settings.fencing, watchdog_timeout_ms=timeout_ms, isolation_watchdog_ms=short_ms)
    settings = replace(settings, fencing=fencing)
    has_qnetd = facts.qdevice and not facts.arbiter
    consensus_ms = token_ms * CONSENSUS_PERCENT // 100
    timing = settings.derive_timing(token_ms, consensus_ms, DEVICE_SYNC_MS if has_qnetd else 0)
    figures = outages.predict_endurance(settings, timing, able=not wanted.slow, qnetd=has_qnetd, pair=has_qnetd)
    why = ", because the storage is reached through the ring's only link" if WATCHDOG in given else ""
    use = f"use watchdogs with a timeout of {timeout_ms / 1000:g} s{why}"
    if short_ms is not None and short_ms < timeout_ms and settings.disk.device is not None and not has_qnetd:
        usual = f"{timeout_ms / 1000:g} s while a node cannot isolate its VMs"
        use = f"use watchdogs with a timeout of {short_ms / 1000:g} s, and of {usual}"
    soft = [f"accept software watchdogs and nodes that are VMs as reliable; {CAVEAT}"] if SOFTDOG.keys() <= given.keys() else []
    lines = [*soft, use, *(f"  {it}" for it in outages.describe_endurance(figures, settings))]
    if settings.disk.device is not None and settings.disk.arbiter and not has_qnetd:
        with_arbiter = settings.derive_timing(token_ms, consensus_ms, ARBITER_SYNC_MS)
        of_pair = outages.predict_endurance(settings, with_arbiter, able=not wanted.slow, pair=True)
        lines.append(f"  with two nodes, or any even number, they fail over {describe_restart_time(of_pair)}")
    if wanted.slow:
        lines.append(f"  these are the times without isolation, because {wanted.slow}")
    return lines


def _run_in_existing_cluster(args: argparse.Namespace, found: Settings, present: Facts) -> int:
    """Handle a machine that is already in a cluster: start the stopped units, and print the join command."""
    if find_own_node_id(present.nodes) is None:
        raise steps.other_cluster_error(Path(found.cluster.corosync_conf), present)
    if args.name not in (None, present.cluster_name):
        why = f"this machine is in cluster {present.cluster_name} already, and a cluster cannot be renamed"
        raise RequestRefused("other-cluster", f"{why}: repeat the command without --name; nothing was changed")
    if not steps.is_set_up(args, found):
        why = f"this machine is in cluster {present.cluster_name}, but corolistener is not set up"
        raise RequestRefused("no-settings", f"{why}: `corolistener import` takes it over")
    if steps.was_interrupted(found):
        repeated.warn_of_ignored_options(args, found, present, {})
        steps.finish_interrupted_setup(args, present, lambda: None)
        return 0 if args.dry_run else _await_and_print_next_steps(args, present, new=True)
    added = init_options.new_vm_settings(args, found)
    alone = len(present.nodes) == 1
    if found.vms.mirror_group is not None and args.mirror not in (None, found.vms.mirror_group):
        why = f"this node keeps its mirrors in {found.vms.mirror_group}"
        raise RequestRefused("exists", f"{why}: while it holds none, change mirror_group in {steps.settings_file(args)}")
    for_mirrors = mirroring.needed_shared_settings(args, found, added if alone else {})
    repeated.warn_of_ignored_options(args, found, present, added | for_mirrors)
    wanted = Wanted(present.cluster_name, present.nodes[0].addresses, repeated.profile_in_force(present), for_mirrors)
    if added and alone:
        places = _shared_places(args, wanted._replace(settings=added), found)
        former_cluster.refuse_if_listed(places, wanted.addresses[0], "corolistener leave --forget")
        return _add_settings_and_restart(
            args, found, present, _choose_watchdog_timeouts(wanted._replace(settings=added | for_mirrors), found)
        )
    if added:
        complain(f"the cluster has other nodes, so {_format_settings(added)} is not applied: see docs/guide/install.md")
    if for_mirrors or mirroring.is_unfinished(args, found):
        return _add_mirrors(args, found, present, wanted)
    return _start_without_changes(args, found, present)


def _add_mirrors(args: argparse.Namespace, found: Settings, facts: Facts, wanted: Wanted) -> int:
    """Make a member a host of mirrors. The cluster keeps its heartbeat disk, and the timeouts that suit its other storages."""
    if args.disk not in (None, NONE):
        raise RequestRefused("exists", f"the cluster exists: `corolistener disk format {args.disk}` adds a heartbeat disk")
    args.disk = NONE
    return _add_settings_and_restart(
        args, found, facts, wanted if found.vms.shared_storage else _choose_watchdog_timeouts(wanted, found)
    )


def _start_without_changes(args: argparse.Namespace, found: Settings, present: Facts) -> int:
    if args.disk not in (None, NONE) and disk.resolve_heartbeat_path(args.disk, found.disk.device) != found.disk.device:
        why = f"this machine is in cluster {present.cluster_name} already"
        raise RequestRefused("exists", f"{why}: `corolistener disk format {args.disk}` adds a heartbeat disk")
    print(f"this machine is in cluster {present.cluster_name} already: no file is changed")
    if args.dry_run:
        return 0
    if systemd.is_running():
        systemd.enable_and_restart(only_start=True)
    return _await_and_print_next_steps(args, present)


def _add_settings_and_restart(args: argparse.Namespace, found: Settings, facts: Facts, wanted: Wanted) -> int:
    """Add VMs or softdog to a running cluster of one node, or mirrors to any member. The nodes that join get the same."""
    obstacles.refuse_for_vms(wanted.settings.get(("vms", "uri")), wanted.settings.get(("vms", "shared_storage"), ()))
    with disk.prepare_for_init(args, found, wanted.settings.get(("vms", "shared_storage"), ())) as (formatting, plan):
        wanted = _with_disk(wanted, formatting)
        if wanted.settings:
            plan.append(f"change the shared settings: {_format_settings(wanted.settings)}")
        plan += [*mirroring.plan_lines(args), *_outage_plan_lines(wanted, found, facts)]
        plan += steps.start_plan_lines(wanted.settings.get(("vms", "uri"), found.vms.uri), corosync=False)
        if not steps.confirm_plan(args, plan):
            return 0 if args.dry_run else 1
        if formatting is not None:
            formatting.write_layout(Versions(found.cluster.corosync_conf).load()[0])
    values = {".".join(key): value for key, value in wanted.settings.items()}
    before = changing.read_version(args.config)
    with contextlib.redirect_stderr(io.StringIO()):  # the remarks ask for the restart that follows
        changing.apply_edit(args.config, lambda base: editing.with_values(base.text, values), values)
    try:
        steps.set_up_or_roll_back(args, lambda: _write_mirror_group(args), [steps.settings_file(args)], corosync=False)
    except BaseException:
        changing.submit_text(args.config, before.text, None, ())
        raise
    if status := waiting.poll_until_done(
        args.timeout, lambda: _poll_daemon_restart(args.config, find_own_node_id(facts.nodes)), steps.HINT
    ):
        return status
    if len(facts.nodes) == 1:
        return _await_and_print_next_steps(args, facts)
    print("This node can hold mirrors. Each host needs this command, and other nodes need `corolistener settings restart`")
    steps.print_failover_verdict(args)
    return 0


def _poll_daemon_restart(config: str | None, me: int | None) -> Seen:
    """Report whether the daemon uses the new settings. Without systemd, the user has to restart it."""
    with contextlib.suppress(ClientError):
        state: SharedSettings = session.request(config, "settings-status", {})
        if not any(node["restart"] for node in state["nodes"] if node["id"] == me):
            return Seen("corolistener uses the new settings", 0)
    return Seen("waiting until you restart corolistener")


def _await_and_print_next_steps(args: argparse.Namespace, facts: Facts, new: bool = False) -> int:
    """Wait until this node is a member, and print the join command for the other nodes and the verdict."""
    me = find_own_node_id(facts.nodes)
    assert me is not None, "the caller has checked that this machine is in the nodelist"
    if status := _await_membership(args, facts, me, new):
        return status
    closing = [steps.print_join_instructions, steps.print_failover_verdict]
    for tell in closing if sys.stdout.isatty() else reversed(closing):  # scripts take the last word for the token
        tell(args)
    return 0


def _await_membership(args: argparse.Namespace, facts: Facts, me: int, new: bool) -> int:
    """Wait for the membership. A first client of qnetd that gets no vote is stopped: it would wait for a namesake's place.

    A client that was set up before stays, because the cluster needs it when qnetd is back.
    """
    server = qnetd_of(steps.read_corosync_conf(args))
    if server is None or len(facts.nodes) > 1 or not (new or qdevice_client.is_withdrawn()):
        return steps.await_membership(args, facts.cluster_name, me, others=False)
    if not new and qnetd.probe_cluster_name(*server, facts.cluster_name) is qnetd.Reply.TAKEN:
        mend = "run `corolistener leave --forget`, and then `init` with another --name"
        raise RequestRefused("unfit", f"{qnetd.describe_name_clash(server[0], facts.cluster_name)}: {mend}")
    status = 1
    try:
        status = steps.await_membership(args, facts.cluster_name, me, others=False)
    finally:
        if status and not qdevice_client.has_vote():
            qdevice_client.stop_and_disable()
    return status


# -- writing the configuration files


def _format_settings(settings: Mapping[tuple[str, str], Any]) -> str:
    values = {key: " and ".join(value) if isinstance(value, list) else value for (_, key), value in settings.items()}
    values = {key: "true" if value is True else value for key, value in values.items()}
    return ", ".join(f"{key} {value or 'none'}" for key, value in values.items())


def _plan_lines(args: argparse.Namespace, conf: Path, wanted: Wanted, found: Settings) -> Sequence[str]:
    path = steps.settings_file(args)
    shown = _format_settings(wanted.settings)
    before = " (the distribution's default file is kept as a backup)" if conf.exists() else ""
    return [
        f"keep {path}" if path.exists() else f"write {path}: defaults",
        *([f"write the shared settings, {shared_settings_path(path)}: {shown}"] if shown else []),
        f"keep the key {keys.AUTHKEY}" if keys.AUTHKEY.exists() else f"make the key {keys.AUTHKEY}",
        f"write {conf}{before}: cluster {wanted.cluster}, this node at {', '.join(wanted.addresses)}, {wanted.timers} timers",
        *([f"let corosync-qnetd on {args.qdevice} break ties, without TLS, and start its client"] if args.qdevice else []),
        *mirroring.plan_lines(args),
        *steps.start_plan_lines(wanted.settings.get(("vms", "uri"), found.vms.uri)),
    ]


def _write_files(
    args: argparse.Namespace, conf: Path, text: bytes, new_settings: bytes | None, formatting: Formatting | None
) -> None:
    cluster = parse_cluster(text, str(conf))
    if formatting is not None and formatting.new:  # first, so that an interruption leaves no cluster without it
        formatting.write_layout(cluster)
    steps.write_settings(args, new_settings)
    _write_mirror_group(args)
    if not keys.AUTHKEY.exists():
        keys.generate_key(keys.AUTHKEY)
        print(f"wrote {keys.AUTHKEY}")
    me = read_facts(parse(text)).nodes[0].nodeid
    kept = dict(Versions(conf).install(config_id(text), text, me, force=True)).get("kept")
    print(f"wrote {conf}" + (f"; the earlier file is {kept}" if kept else ""))
    if formatting is not None:
        if not formatting.new:  # last, because this cannot be rolled back
            formatting.write_layout(cluster)
        print(f"formatted {formatting.path}")


def _write_mirror_group(args: argparse.Namespace) -> None:
    if mirroring.is_requested(args):
        steps.set_own_settings(args, {mirroring.GROUP: args.mirror})
