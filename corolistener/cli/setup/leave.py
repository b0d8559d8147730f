"""Take this node out of the cluster, unless a program connected to the daemon objects. The node's VMs are moved off first.

Without --remove, the node stays in the nodelist, and rejoins when corosync and corolistener are started.
"""

import argparse
import asyncio
import contextlib
import time
from collections.abc import Sequence
from pathlib import Path

from corolistener.answers.changes import Followed
from corolistener.answers.members import Left, Members
from corolistener.answers.status import Status
from corolistener.cli.checks import first_step, ring
from corolistener.cli.common import dry_runs, session, waiting
from corolistener.cli.common.parser import EX_USAGE, Parser, complain, forbid_combination
from corolistener.cli.common.waiting import Seen
from corolistener.cli.setup import last_copies, originals, steps
from corolistener.client import Client, ClientError
from corolistener.core.protocol import commands
from corolistener.coroconf.facts import read_facts
from corolistener.corosync.errors import CsError, LibraryUnavailable, NotExist
from corolistener.effects.keys import certificates
from corolistener.effects.mirror import teardown
from corolistener.effects.mirror.names import volume_path
from corolistener.effects.peer import settings_files
from corolistener.effects.peer.pull import Pull, ask_removal
from corolistener.effects.peer.pull_server import ADMIT_S
from corolistener.effects.state import state_lock
from corolistener.errors import ConfigError, EffectError, RequestRefused
from corolistener.host import files, systemd
from corolistener.host.hypervisor import migration_host
from corolistener.host.threads import start_thread
from corolistener.ids import NodeId
from corolistener.settings.schema import Settings
from corolistener.text import render, unprotected_text, vm_text


def add_arguments(parser: Parser) -> None:
    """Add the options --remove, --forget, --force, --wait, --no-wait, --dry-run, --yes and --timeout."""
    remove = parser.add_argument(
        "--remove", action="store_true", help="remove this node from the nodelist, and disable its systemd units"
    )
    parser.add_argument(
        "--forget",
        action="store_true",
        help="with --remove, or on the last node: also undo `init` or `join`; the cluster's files are renamed",
    )
    parser.add_argument(
        "--force", action="store_true", help="leave even if a program votes no, or the quorum or a mirror needs this node"
    )
    wait = parser.add_argument(
        "--wait", action="store_true", default=True, help="wait until corosync has stopped (the default)"
    )
    at_once = parser.add_argument(
        "--no-wait", dest="wait", action="store_false", help="return as soon as the local programs have voted yes"
    )
    forbid_combination(parser, at_once, wait, remove)
    steps.add_common_options(parser)


def run(args: argparse.Namespace) -> int:
    """Take this node out of the cluster, and return the exit status.

    If the operation fails, this node stays in the cluster. Raises RequestRefused, ConfigError, EffectError, ClientError.
    """
    if args.forget and _is_last_node(args):
        return _dissolve_cluster(args)
    if args.forget and not args.remove:
        complain(first_step.INIT if first_step.needs_setup(args.config) else "--forget needs --remove")
        return EX_USAGE
    found = steps.load_settings(args)
    with session.open_reader(args.config) as daemon:
        status = daemon.status()
        me = NodeId(status["node"]["id"])
        session.warn_of_resets(daemon, [me])
        if not args.force and (why := find_leave_obstacle(daemon, status)):
            raise RequestRefused("needed", why)
        if args.remove and not args.force and (why := _why_stopped_vm_needs_node(daemon, me)):
            raise RequestRefused("needed", why)
        unmanaged = [row["name"] for row in unprotected_text.fetch_rows(daemon.request)["vms"] if row["node"] == me]
        _print_warnings(args, daemon, me)
    remains = last_copies.describe_leftover_data(status.get("mirrors", ()), me, "this machine")
    if not steps.confirm_plan(args, _plan_lines(args, found, unmanaged, remains)):
        return 0 if args.dry_run else 1
    if failed := _leave_ring(args, found, me, vm_text.node_names(status["nodes"])):
        return failed
    if args.remove:
        _disable_units()
        _take_mirrors_down(found)
    if args.forget:
        _undo_setup(args, found, last=False)
    return 0


def _disable_units() -> None:
    if systemd.is_running():
        for unit in systemd.UNITS:
            systemd.disable(unit)


def _take_mirrors_down(found: Settings) -> None:
    """A daemon that ends leaves its copies up. They would receive writes for ever, and keep their volumes open."""
    if found.vms.mirror_group is not None:
        for line in asyncio.run(teardown.take_all_resources_down()):
            complain(line)


def _is_last_node(args: argparse.Namespace) -> bool:
    with contextlib.suppress(ConfigError):
        facts = steps.read_local_cluster(Path(steps.load_settings(args).cluster.corosync_conf))
        return facts is not None and len(facts.nodes) == 1
    return False


def _dissolve_cluster(args: argparse.Namespace) -> int:
    """End a cluster of one node. That works without a daemon too, because the ring's address may be gone."""
    found = steps.load_settings(args)
    plan = ["end the cluster, because this is its last node; its VMs go on under libvirt alone"]
    plan.append("stop and disable corolistener and corosync")
    if found.vms.mirror_group is not None:
        _refuse_for_mirrors(args, found.vms.mirror_group)
        plan.append(f"keep the data of each mirror as the raw disk {volume_path(found.vms.mirror_group, 'NAME')}")
        plan.append("leave these volumes inactive after a boot, until you run `lvchange -kn -ay` on them")
    if not steps.confirm_plan(args, [*plan, *_forget_plan_lines(args, found, _local_vm_names(), last=True)]):
        return 0 if args.dry_run else 1
    with contextlib.suppress(ClientError):
        _disarm_if_vms_run(args)
        if not systemd.is_running():
            session.request(args.config, "leave", {"removed": False, "forced": True, "drain": True})
    if systemd.is_running():
        systemd.stop_daemon_and_corosync()
    if status := waiting.poll_until_done(
        args.timeout, lambda: _poll_shutdown(args, found), "stop both, and repeat the command"
    ):
        return status
    _disable_units()
    _take_mirrors_down(found)
    _undo_setup(args, found, last=True)
    if found.disk.device:
        print(f"the heartbeat disk {found.disk.device} is no longer used")
    return 0


def _refuse_for_mirrors(args: argparse.Namespace, group: str) -> None:
    """Without the daemon, nothing brings a mirror up. Raises RequestRefused."""
    names = []
    with contextlib.suppress(ClientError), session.open_reader(args.config) as daemon:
        names = [each["name"] for each in daemon.status().get("mirrors", ())]
    if names and not args.force:
        mend = f"stop their VMs, give --force, and then use {volume_path(group, 'NAME')} as their disks"
        raise RequestRefused("needed", f"mirrors end with the cluster ({vm_text.join_words(names)}): {mend}")


def _disarm_if_vms_run(args: argparse.Namespace) -> None:
    """Disarm the node, so that its VMs keep running when the daemon ends. Raises RequestRefused, ClientError."""
    with session.open_admin(args.config) as daemon:
        vms = session.fetch_vms(daemon)["vms"]
        me = daemon.status()["node"]["id"]
        if not any(vm["on"] and vm["node"] == me for vm in vms):
            return
        try:
            answer: Followed = daemon.request("disarm", {"reason": "leave --forget"})
            unstoppable = any(node.get("disarmed") == "fed" for node in daemon.status()["nodes"])
            if unstoppable or answer["late"] or not answer["in_force"]:
                mend = "run `corolistener arm`, stop the VMs, and repeat the command"
                raise RequestRefused("refused", f"the watchdog may reset this machine with its VMs: {mend}")
        except RequestRefused as refused:
            if not args.force:
                raise RequestRefused(refused.code, f"{refused.why}; --force leaves nevertheless") from None


def _undo_setup(args: argparse.Namespace, found: Settings, last: bool) -> None:
    rename_aside(cluster_files(args, found))
    for path in certificates.remove_tls_files():
        print(f"deleted {path}")
    originals.restore(found, last)


def find_leave_obstacle(daemon: Client, status: Status) -> str:
    """Return the reason why this node must not leave the cluster now, or "" if it may leave.

    Raises ClientError, RequestRefused.
    """
    me = status["node"]["id"]
    names = vm_text.node_names(status["nodes"])
    word = commands.node_argument(me, names)
    if status["panic"]:
        return f"{render.panic_warning(status['panic'])}: no VM would be moved off"
    if len(status["nodes"]) == 1:
        return "this is the only node: to shut the cluster down, stop corolistener and corosync; `leave --forget` undoes `init`"
    if not status["quorate"]:
        return f"this node has no quorum: start the others first, or type `corolistener node remove {word}` on a quorate node"
    if why := last_copies.why_host_is_needed(status.get("mirrors", ()), me, vm_text.node_name(names, me)):
        return why
    planned = session.fetch_plan(daemon, lose=[me])
    if not planned["quorate"]:
        if absent := [names[each["id"]] for each in status["nodes"] if not each["member"]]:
            return f"without this node, the others have no quorum: bring {vm_text.join_words(absent)} back first"
        others = [commands.node_argument(node, names) for node in names if node != me]
        mend = (
            f"first `corolistener votes 2 --node {others[0]}`" if len(others) == 1 else f"see `corolistener plan --lose {word}`"
        )
        return f"without this node, the others have no quorum: {mend}"
    if stay := [each["vm"] for each in (*planned["owed"], *planned["frozen"])]:
        return f"no other node can take {vm_text.join_words(stay)}: `corolistener plan --lose {word}` says why"
    return ""


def _why_stopped_vm_needs_node(daemon: Client, me: NodeId) -> str:
    """Return which stopped VM no other node could start after this node's removal, or ''. The master hands the others over."""
    for vm in session.fetch_vms(daemon)["vms"]:
        if vm["node"] == me and not vm["on"] and vm["bound"]:
            forget = commands.vm_command("forget", vm["name"])
            return f"{vm['name']} is off, and only this node has {vm['bound']}: start and migrate it, or run `{forget}`"
    return ""


def _print_warnings(args: argparse.Namespace, daemon: Client, me: NodeId) -> None:
    summary = session.fetch_vm_summary(daemon)
    own = [each for each in summary["unprotected_by_node"] if each["node"] == me]
    for line in vm_text.unknown_vm_lines(own, vm_text.node_names(summary["nodes"])):
        complain(line)
    if args.dry_run:
        dry_runs.warn_of_failing_drain(args.config, daemon, me)
    if args.remove:
        _warn_of_quorum_margin(args, daemon.request("nodes", {}), me)


def _warn_of_quorum_margin(args: argparse.Namespace, members: Members, me: NodeId) -> None:
    """Print a warning if the other nodes, and the quorum device, have no vote to spare. Say what two nodes need."""
    rest = [each for each in members["nodes"] if each["id"] != me]
    votes = sum(each["votes"] for each in rest)
    here = sum(each["votes"] for each in rest if each["state"] == "member")
    needed = votes // 2 + 1
    nodes = [each["votes"] for each in rest if each["id"]]
    device = len(nodes) < len(rest)
    if told := session.tie_breaker_advice(args.config, read_facts(steps.read_corosync_conf(args)), len(nodes)):
        print(f"once this node is removed, {told}")
    if votes > 1 and here <= needed and (device or nodes != [1, 1]):  # two such nodes get two_node
        complain(f"{render.quorum_margin_warning(here, needed)} once this node is removed")


def cluster_files(args: argparse.Namespace, found: Settings) -> list[Path]:
    """Return the paths of the cluster's files and directories on this machine."""
    places = [
        Path(found.cluster.corosync_conf),
        steps.settings_file(args),
        settings_files.shared_settings_path(steps.settings_file(args)),
        *steps.key_paths(found),
        Path(found.paths.state),
    ]
    return [place for place in places if place.exists()]


def rename_aside(places: Sequence[Path]) -> None:
    """Move files and directories aside by renaming them, and print their new names. Raises EffectError."""
    suffix = time.strftime("left-%Y%m%d-%H%M%S")
    for place in places:
        kept = place.with_name(f"{place.name}.{suffix}")
        try:
            place.rename(kept)
        except OSError as error:
            raise EffectError("forget", files.describe_error(error, place)) from None
        print(f"kept {place} as {kept.name}")


def _plan_lines(args: argparse.Namespace, found: Settings, unmanaged: Sequence[str], remains: str) -> Sequence[str]:
    lines = ["let the local programs that use corolistener vote" + (", and overrule them" if args.force else "")]
    lines += ["migrate the VMs to other nodes, or shut them down and start them elsewhere"] if found.vms.uri is not None else []
    lines += [f"leave {vm_text.join_words(unmanaged)} here: not protected, and so not moved"] if unmanaged else []
    lines.append("stop corolistener and corosync")
    if args.remove:
        lines.append("remove this node from the nodelist of all others")
        lines += ["disable corosync and corolistener"] if systemd.is_running() else []
        if remains:
            lines.append(remains)
    if args.forget:
        lines += _forget_plan_lines(args, found, unmanaged, last=False)
    return lines


def _local_vm_names() -> list[str]:
    """Return the VMs that libvirt has defined here. That needs neither its daemon nor ours."""
    return [each.stem for each in originals.AUTOSTART.parent.glob("*.xml")]


def _forget_plan_lines(args: argparse.Namespace, found: Settings, staying: Sequence[str], last: bool) -> list[str]:
    """`staying`: the VMs that this machine keeps."""
    lines = [f"rename {', '.join(map(str, cluster_files(args, found)))}"]
    if certificates.managed_credentials():
        lines.append("delete the certificates for live migration, and close libvirt's TLS port")
    if migration_host.is_ours():
        lines.append(f"remove migration_host from {migration_host.CONF}")
    lines.append("delete libvirt's hook, and restore the earlier corosync.conf")
    if manual := originals.vms_without_autostart(Path(found.cluster.corosync_conf), last, staying):
        lines.append(f"not start at boot, unless you run `virsh autostart NAME`: {', '.join(manual)}")
    return lines


def _leave_ring(args: argparse.Namespace, found: Settings, me: NodeId, names: dict[int, str]) -> int:
    """Leave the ring and return the exit status. With --remove, also remove this node from the nodelist.

    If that removal fails on a machine with systemd, corosync and corolistener are started again.
    """
    before = systemd.read_unit_states() if systemd.is_running() else None
    name = vm_text.node_name(names, me)
    word = commands.node_argument(me, names)
    later = f"afterwards, type `corolistener node remove {word}` on a member" if args.remove else "see `corolistener status`"
    if not _request_shutdown(args, names):
        complain(f"not done after {args.timeout:g} s; if the vote has passed, the shutdown continues: {later}")
        return waiting.EX_NOT_YET
    if not args.wait:
        return 0
    if before is not None:
        systemd.stop_daemon_and_corosync()
    if (status := waiting.poll_until_done(args.timeout, lambda: _poll_shutdown(args, found), later)) or not args.remove:
        return status
    try:
        conf = Path(found.cluster.corosync_conf)
        keys = steps.key_paths(found)
        ask_removal(Pull(conf, keys, found.cluster.pull_port, timeout_s=ADMIT_S + 10), me)
    except BaseException:
        if before is not None:
            systemd.start_formerly_active(before)
        again = "it is started again" if before is not None else "start corosync and corolistener again"
        complain(f"{name} is still in the nodelist; {again}; `corolistener votes 1` restores its vote")
        raise
    print(f"{name} is removed from the cluster")
    print("This machine knows the key of the cluster: to lock it out, run `corolistener config keygen --rotate` on a member")
    return 0


def _request_shutdown(args: argparse.Namespace, names: dict[int, str]) -> bool:
    """Ask the daemon for an orderly shutdown.

    Return True on success, False on a timeout. Raises RequestRefused, ClientError.
    """
    wanted = {"removed": args.remove, "forced": args.force, "drain": True, "wait": args.wait}
    ends = time.monotonic() + args.timeout
    with session.open_admin(args.config, max(args.timeout, waiting.POLL_S)) as daemon:
        try:
            answer: Left = daemon.request("leave", wanted, render.Progress(names))
        except ClientError:
            if time.monotonic() < ends:
                raise
            return False
    for veto in answer["overruled"]:
        print(f"overruled: {veto['name'] or 'a program'} (pid {veto['pid']}): {veto['reason']}")
    return True


def _poll_shutdown(args: argparse.Namespace, found: Settings) -> Seen:
    """Check whether corolistener and corosync have exited on this node."""
    if state_lock.is_held_by_a_daemon(found.paths.state):
        return Seen("corolistener is shutting down")
    with contextlib.suppress(ClientError), session.open_reader(args.config):  # not every file system has locks
        return Seen("corolistener is shutting down")
    try:
        start_thread(ring.query_corosync).result(steps.COROSYNC_S)
    except (LibraryUnavailable, NotExist):  # NotExist: libqb is set to use socket files
        return Seen("corolistener and corosync have ended", 0)
    except (CsError, TimeoutError):  # a hung corosync refuses clients once its backlog is full
        return Seen("corosync does not answer")
    return Seen("corosync is shutting down")
