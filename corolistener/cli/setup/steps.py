"""Setup steps shared by `init`, `join` and `import`.

The steps detect an existing cluster, start the systemd units, roll back a failed attempt, and wait for the result.
"""

import argparse
import contextlib
import subprocess
import time
import tomllib
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from corolistener.answers.changes import JoinToken
from corolistener.answers.diagnosis import Diagnosed
from corolistener.answers.status import Status
from corolistener.cli.checks import check, ports, ring
from corolistener.cli.checks.findings import ERROR, WARNING
from corolistener.cli.common import migration_address, modules, session, tls, waiting
from corolistener.cli.common.parser import Parser, complain
from corolistener.cli.common.waiting import Seen
from corolistener.cli.hooks import hooks, vmmanager_link
from corolistener.cli.setup import mirroring, originals, qdevice_client, verdict
from corolistener.client import ClientError
from corolistener.coroconf.facts import Facts, qnetd_of, read_facts
from corolistener.coroconf.first import is_distributions
from corolistener.coroconf.tree import Document, parse
from corolistener.corosync.errors import CsError, LibraryUnavailable, NotExist
from corolistener.diagnosis.problems import fetch_diagnosis
from corolistener.effects.config import corosync_check
from corolistener.effects.fencing import watchdog_device
from corolistener.effects.keys import certificates, keys
from corolistener.effects.peer import settings_files
from corolistener.effects.vm.settings import QEMU, XEN, hypervisor_kind_of
from corolistener.errors import ConfigError, CorolistenerError, EffectError, MissingError, RequestRefused
from corolistener.host import files, lvm_filter, sleep, systemd, text_files, weak_watchdog
from corolistener.host.corosync_conf import Versions
from corolistener.host.hypervisor import migration_host
from corolistener.host.threads import start_thread
from corolistener.host.undo import save_for_restore
from corolistener.settings import editing, shared
from corolistener.settings import schema as settings_module
from corolistener.settings.schema import PATH, Settings, shipped_file_path
from corolistener.text import render, vm_text
from corolistener.wire.pull import SETTINGS_MOST

PLACES = {
    "conf/corolistener.service": "systemd/system/corolistener.service",
    "conf/corolistener-keeper.service": "systemd/system/corolistener-keeper.service",
    "conf/corosync.service.d/corolistener.conf": "systemd/system/corosync.service.d/corolistener.conf",
    "conf/libvirt-guests.service.d/corolistener.conf": "systemd/system/libvirt-guests.service.d/corolistener.conf",
    "conf/logrotate": "logrotate.d/corolistener",
    "conf/tmpfiles.conf": "tmpfiles.d/corolistener.conf",
}
"""Maps each shipped file to its installation path, relative to /etc. The files are installed only if systemd is running."""
PACKAGED = "/usr/lib"
"""The directory in which the Debian package installs the shipped files.

A file that exists there is not copied to /etc, because the copy would hide the updated file after a package upgrade.
"""
UNTOUCHED = "corosync keeps running"
HINT = "`corolistener status` and `corolistener check` show details"
VERSION_S = 30.0
COROSYNC_S = 5.0
"""How long one poll waits for corosync. Its libraries have no limit of their own."""
JOINING = 16
"""The number of nodes that can join with the same join token."""
SETTLE_S = 10.0
LOOK_S = 0.2
"""How long and how often the verdict waits for gaps that pass by themselves."""
STAGES = 5
"""The stages on the progress bar: the files are written, the daemon runs, a quorum, a master, equal settings."""


def add_common_options(parser: Parser) -> None:
    """Add the arguments --dry-run, --yes, --timeout."""
    parser.add_argument("--dry-run", action="store_true", help="only show what would be done")
    parser.add_argument("--yes", action="store_true", help="ask no questions: use the defaults")
    waiting.add_timeout_option(parser)


def settings_file(args: argparse.Namespace) -> Path:
    """Return the path of the settings file. The file may not exist yet."""
    return Path(args.config or PATH)


def load_settings(args: argparse.Namespace) -> Settings:
    """Return the settings of this machine, or the defaults if there is no file yet. Raises ConfigError."""
    return settings_module.load(str(path)) if (path := settings_file(args)).exists() else Settings()


def first_shared_settings(args: argparse.Namespace, values: Mapping[tuple[str, str], Any]) -> bytes | None:
    """Return the first version of the shared settings, or None without `values`. They map (table, key) to a value.

    The values are not written into the node's own file, because they would override every later `settings set`. Raises
    RequestRefused if that file exists and overrides one of them.
    """
    if not values:
        return None
    path = settings_file(args)
    text = shared.add_version_header(
        editing.with_values("", {".".join(key): value for key, value in values.items()}), 1, "init"
    )
    found = settings_module.load_with_diagnostics(str(path), text).settings if path.exists() else None
    if found is not None and (keys := found.shared.overridden):
        raise RequestRefused("exists", f"{path} has another {', '.join(keys)}, and is not overwritten: remove that line")
    return text


def write_settings(args: argparse.Namespace, shared_settings: bytes | None = None) -> None:
    """Write the commented settings file unless the node has one, and the shared settings if they are given.

    Raises EffectError, or ConfigError if a value is not valid.
    """
    path = settings_file(args)
    if not path.exists():
        try:
            path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
            text = Path(shipped_file_path("conf/corolistener.toml")).read_bytes()
            files.write_atomically(path, text, files.Owner(0o600), path.with_name(f".{path.name}.new"), replace=False)
        except OSError as error:
            raise EffectError("settings", files.describe_error(error, path)) from None
        print(f"wrote {path}")
    for written in settings_files.install_own_and_shared(path, b"", shared_settings) if shared_settings else ():
        print(f"wrote {written}")
    load_settings(args)


def set_own_settings(args: argparse.Namespace, values: Mapping[str, object]) -> None:
    """Set keys in the node's own file. None removes a key. Raises ConfigError, EffectError."""
    path = settings_file(args)
    load_settings(args)
    before = ""
    if path.exists():
        before = text_files.decode(text_files.read(str(path), SETTINGS_MOST, "settings"), str(path))
    after = editing.with_values(before, values)
    if tomllib.loads(after) == tomllib.loads(before):
        return
    try:
        settings_files.write_private_file(path, after.encode())
    except OSError as error:
        raise EffectError("settings", files.describe_error(error, path)) from None


def key_paths(found: Settings) -> tuple[Path, Path]:
    """Return the possible paths of the shared key. The path of corosync's own key is last."""
    return Path(found.cluster.key_file), keys.AUTHKEY


def has_key(found: Settings) -> bool:
    """Return whether this machine has a shared key file."""
    return any(path.exists() for path in key_paths(found))


def is_set_up(args: argparse.Namespace, found: Settings) -> bool:
    """Return whether this machine has both a settings file and a shared key. corolistener needs both, besides corosync.conf."""
    return settings_file(args).exists() and has_key(found)


def read_local_cluster(conf: Path) -> Facts | None:
    """Read the local corosync.conf. Return None if it is missing or is the distribution's sample file. Raises ConfigError."""
    try:
        facts = read_facts(parse(Versions(conf).read_bytes(), str(conf)))
    except MissingError:
        return None
    except ConfigError as error:
        mend = "correct it, or move it away if this machine is not in a cluster"
        raise ConfigError(error.path, error.line, f"{error.why}; {mend}", error.text) from None
    return None if is_distributions(facts) else facts


def other_cluster_error(conf: Path, facts: Facts) -> RequestRefused:
    """Return the error to raise if this machine has the corosync.conf of a cluster that does not list it."""
    why = f"{conf} belongs to cluster {facts.cluster_name!r} with {len(facts.nodes)} nodes"
    mend = "`corolistener leave --remove --forget` takes this machine out of it"
    return RequestRefused("other-cluster", f"{why}: {mend}; if corolistener does not run, stop corosync and move {conf} away")


def require_corosync_version() -> str:
    """Return the version of the installed corosync. Raises RequestRefused if it is missing or too old."""
    try:
        version = corosync_check.installed_version(VERSION_S)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise RequestRefused("no-corosync", f"`corosync -v` does not work: {error}") from None
    if version is None:
        raise RequestRefused("no-corosync", f"corosync is not installed: {modules.install_command('corosync')}")
    if why := corosync_check.why_too_old(version):
        raise RequestRefused("old-corosync", why)
    return ".".join(map(str, version))


def show_plan(args: argparse.Namespace, plan: Iterable[str]) -> None:
    """Print the steps that follow, or would follow without --dry-run."""
    print("\n".join(["this would be done:" if args.dry_run else "this will be done:", *(f"  {line}" for line in plan)]))


def confirm_plan(args: argparse.Namespace, plan: Iterable[str]) -> bool:
    """Print the plan, and return whether to continue. Prompts for confirmation on a terminal, unless --yes is given."""
    show_plan(args, plan)
    if args.dry_run or args.yes or not session.is_interactive():
        return not args.dry_run
    return prompt("Continue? [Y/n] ").lower() in ("", "y", "yes")


def prompt(question: str) -> str:
    """Return the user's answer. Raises RequestRefused if the user types Ctrl-D."""
    try:
        return input(question).strip()
    except EOFError:
        print()
        raise session.no_answer_error() from None


def vm_plan_lines(may_be_qemu: bool = True) -> list[str]:
    """Return descriptions of the extra setup steps for a machine that runs VMs, one line per step."""
    lines = [
        f"make certificates for live migration in {certificates.PKI} unless you have your own, and open libvirt's TLS port"
    ]
    if may_be_qemu:
        lines.append(f"with QEMU, set migration_host in {migration_host.CONF} unless you have set it")
    return [*lines, f"install libvirt's hook in {hooks.DIRECTORY}, and restart libvirt"]


def start_plan_lines(vms: str | None, corosync: bool = True) -> list[str]:
    """Return lines that tell the user how the setup (`set_up_or_roll_back`) will install and start the services.

    - `vms`: the hypervisor's URI, if this machine has VMs to manage.
    - `corosync`: True if corosync will be restarted along with the daemon.
    """
    lines = vm_plan_lines(may_be_qemu=hypervisor_kind_of(vms) is QEMU) if vms else []
    lines += vmmanager_link.plan_lines()
    if not systemd.is_running():
        what = "corosync and corolistener" if corosync else "corolistener"
        return [*lines, f"wait until you have started {what}: systemd does not run here"]
    if missing := [str(place) for place in unpackaged_files() if not place.exists()]:
        lines.append(f"write {', '.join(missing)}")
    return [
        *lines,
        f"keep this machine from sleeping, with {sleep.DROP_IN}",
        "enable and restart corosync and corolistener" if corosync else f"enable and start corolistener; {UNTOUCHED}",
    ]


def unpackaged_files() -> dict[Path, Path]:
    """Return the shipped files that were not installed by the Debian package, keyed by their target path in /etc."""
    return {
        Path("/etc", place): Path(shipped_file_path(name))
        for name, place in PLACES.items()
        if not Path(PACKAGED, place).exists()
    }


def set_up_or_roll_back(
    args: argparse.Namespace, steps: Callable[[], object], replaced: Iterable[Path], corosync: bool = True
) -> None:
    """Set up this machine: call `steps`, install libvirt's hook, the certificates and the units, and restart the daemon.

    - `steps`: a function that writes the configuration files.
    - `replaced`: the files that `steps` may write.
    - `corosync`: True to restart corosync too.

    If anything fails, the previous state is restored, and the exception is re-raised.
    """
    which = systemd.UNITS if corosync else systemd.DAEMON
    shipped_files = unpackaged_files() if systemd.is_running() else {}
    conf = Path(load_settings(args).cluster.corosync_conf)
    hook_may_be_new = originals.unfinished_mark(conf).exists()  # a killed set-up may not have restarted libvirt
    replaced = [originals.unfinished_mark(conf), *originals.backup_paths(conf), *replaced]
    restorers = [save_for_restore(path) for path in (*replaced, *_other_setup_files(shipped_files))]
    before = None
    opened = False
    try:
        if corosync:
            with contextlib.suppress(OSError):  # the writing of corosync.conf reports what is wrong with its directory
                originals.unfinished_mark(conf).touch()
        originals.save_backups(conf)
        steps()
        found = load_settings(args)
        if corosync:
            ports.refuse_taken(found, read_corosync_conf(args))
        mirroring.hide_from_lvm(found)
        new_hook = found.vms.uri is not None and (hooks.install_libvirt_hook(found, Path(hooks.DIRECTORY)) or hook_may_be_new)
        new_address = tls.set_migration_host(found, read_corosync_conf(args))
        opened = tls.set_up_certificates(found, key_paths(found), read_corosync_conf(args))
        if systemd.is_running():
            for line in systemd.install_missing_files(shipped_files):
                print(line)
            before = systemd.read_unit_states(which)
            print("restarting corosync and corolistener" if corosync else f"starting corolistener; {UNTOUCHED}", flush=True)
            _restart_units(Path(found.cluster.corosync_conf), which)
    except BaseException:
        _roll_back(restorers, which, before, opened)
        complain("setup failed and was rolled back: this machine is as it was before")
        raise
    if systemd.is_running() and not tls.has_restarted_driver(opened):
        if new_hook:
            systemd.restart_running("libvirtd", hypervisor_kind_of(found.vms.uri).daemon)
            print("restarted libvirt, so that it finds its hook; VMs keep running")
        elif new_address:
            migration_address.restart_libvirt_if_idle()
    link_for_vmmanager()
    originals.unfinished_mark(conf).unlink(missing_ok=True)


def was_interrupted(found: Settings) -> bool:
    """Return whether a set-up of this machine has begun, and was neither finished nor rolled back."""
    return originals.unfinished_mark(Path(found.cluster.corosync_conf)).exists()


def finish_interrupted_setup(args: argparse.Namespace, facts: Facts, before_first_start: Callable[[], None]) -> None:
    """Repeat the steps that follow the writing of corosync.conf. With --dry-run, only print them.

    If corosync runs this cluster already, as after a reboot, the node may have VMs. So corosync is not restarted then, and
    `before_first_start` is not called. Raises RequestRefused, ConfigError, EffectError.
    """
    print(f"the set-up of this machine for cluster {facts.cluster_name} was interrupted")
    is_started = may_corosync_run_cluster(facts.cluster_name)
    show_plan(args, start_plan_lines(load_settings(args).vms.uri, corosync=not is_started))
    if args.dry_run:
        return
    if is_started:
        set_up_or_roll_back(args, lambda: None, [], corosync=False)
    else:
        set_up_or_roll_back(args, before_first_start, [settings_file(args)])


def may_corosync_run_cluster(name: str) -> bool:
    """Return whether corosync runs this cluster here, or does not answer."""
    try:
        return start_thread(ring.query_corosync).result(COROSYNC_S).values.get("totem.cluster_name") == name
    except (LibraryUnavailable, NotExist):  # corosync does not run
        return False
    except (CsError, TimeoutError):
        return True


def link_for_vmmanager() -> None:
    """Create the link for VMmanager's scripts. A failure is only reported, because the node works without the link."""
    try:
        vmmanager_link.create_if_needed()
    except ConfigError as error:
        complain(f"{error}: VMmanager's scripts need a link to this program there")


def _other_setup_files(shipped_files: Iterable[Path]) -> list[Path]:
    """Return the files that the setup may write besides the configuration: those of libvirt and LVM, units, certificates."""
    certificate_files = [path for each in certificates.ALL if each.first_foreign_file() is None for path in each.paths()]
    hook_files = [Path(hooks.DIRECTORY, kind.hook) for kind in (QEMU, XEN)]
    return [*hook_files, *shipped_files, *certificate_files, lvm_filter.CONF.resolve(), migration_host.CONF.resolve()]


def _roll_back(
    restorers: Iterable[Callable[[], None]], which: Sequence[str], before: systemd.Before | None, opened: bool
) -> None:
    """Undo a failed setup.

    - `before`: the state of the systemd units before the restart, or None if no unit was restarted.
    - `opened`: True if the setup has opened libvirt's TLS port.
    """
    if before is not None:
        systemd.stop_and_undo_enable(before, which)
        sleep.allow()  # a daemon that ran before is started below, and forbids it again
    if opened:
        certificates.disable_libvirt_tls_port()
    for restore in restorers:
        restore()
    if tls.has_restarted_driver(opened):  # libvirt has read the qemu.conf of the failed setup
        systemd.restart_running("libvirtd")
    if before is not None:
        systemd.start_formerly_active(before)


def _restart_units(conf: Path, which: Sequence[str]) -> None:
    try:
        systemd.enable_and_restart(which)
    except EffectError as error:
        if systemd.UNITS[0] in error.action and (why := corosync_check.why_config_is_rejected(conf.read_bytes())):
            raise EffectError(error.action, f"corosync does not start with {conf}: {why}") from None
        raise


def await_membership(args: argparse.Namespace, cluster: str, me: int, others: bool, hopeless: Callable[[], str] = str) -> int:
    """Wait until node `me` is a member of the cluster, then print the findings of `check`. Return the exit status.

    - `others`: True to also wait until another node is a member.
    - `hopeless`: a function that returns a reason to give up, or "" to keep waiting.
    """

    def membership_progress(status: Status) -> Seen:
        seen = startup_progress(status, cluster, me, others)
        if seen.status is not None:
            return seen
        if not status["quorate"] and (why := hopeless()):
            return Seen(why, 1)
        return seen._replace(line=seen.line + _quorum_wait_hint(args))

    qdevice_client.start(read_corosync_conf(args))
    if status := poll_status_until_done(args, membership_progress, HINT):
        return status
    _await_settled_status(args)
    # Findings do not change the exit status: the node runs, and some findings disappear when the other nodes have joined.
    wrong = [f"  {each}" for each in check.run_checks(args.config) if each.level in (WARNING, ERROR)]
    print("\n".join(["`corolistener check` finds:", *wrong]) if wrong else "`corolistener check` finds nothing wrong")
    return 0


def _await_settled_status(args: argparse.Namespace) -> Diagnosed:
    """Return the status once the gaps that follow a join have passed, or after SETTLE_S. Raises ClientError."""
    found = load_settings(args)
    end = time.monotonic() + SETTLE_S
    with session.open_reader(args.config) as daemon:
        while True:
            status = fetch_diagnosis(daemon.request)
            is_settled = not (verdict.is_premature(status) or verdict.is_group_awaited(found, status))
            if is_settled or time.monotonic() >= end:
                return status
            time.sleep(LOOK_S)


def print_failover_verdict(args: argparse.Namespace) -> None:
    """Print whether the VMs of a dead node would fail over, and how to prove that. Raises ClientError."""
    found = load_settings(args)
    device = watchdog_device.preferred_device_path(found.fencing.watchdog_device, found.fencing.watchdog_module)
    weak = weak_watchdog.describe_watchdog_weakness(weak_watchdog.read_driver_identity(device))
    status = _await_settled_status(args)
    lines = list(verdict.failover_lines(found, status, weak, read_facts(read_corosync_conf(args)).qdevice))
    for line in verdict.with_drill_advice(lines):
        print(line, flush=True)


def _quorum_wait_hint(args: argparse.Namespace) -> str:
    """Return what the quorum may be waiting for, as text for the progress line, or ""."""
    document = read_corosync_conf(args)
    try:
        silent = start_thread(lambda: ports.find_silent_ring_ports(document, read_facts(document))).result(COROSYNC_S).values()
    except TimeoutError:
        return "; corosync does not answer"
    if len(read_facts(document).nodes) == 1 and qnetd_of(document) is not None:
        return "; it needs the quorum device's vote: see `journalctl -u corosync-qdevice`"
    return f"; no answer from {' and '.join(silent)}: {ports.MEND}" if silent else ""


def read_corosync_conf(args: argparse.Namespace) -> Document:
    """Return this machine's corosync.conf. Raises ConfigError."""
    conf = load_settings(args).cluster.corosync_conf
    return parse(Versions(conf).read_bytes(), conf)


def poll_status_until_done(args: argparse.Namespace, judge: Callable[[Status], Seen], hint: str) -> int:
    """Poll the daemon's status until `judge` returns an exit status, and return that value.

    The daemon does not need to be running yet.
    """
    return waiting.poll_until_done(args.timeout, lambda: _poll_status(args.config, judge), hint)


def _poll_status(config: str | None, judge: Callable[[Status], Seen]) -> Seen:
    try:
        with session.open_reader(config) as daemon:
            return judge(daemon.status())
    except ClientError:
        return Seen(f"corolistener does not run yet{_manual_start_hint('start corosync if it is stopped')}", share=1 / STAGES)
    except CorolistenerError as error:
        return Seen(str(error), 1)


def _manual_start_hint(first: str) -> str:
    """Return the instructions for starting the daemon manually, or "" on a machine with systemd."""
    return "" if systemd.is_running() else f": {first}, then `corolistener run`, because systemd does not run here"


def print_join_instructions(args: argparse.Namespace) -> None:
    """Print the `join` command to run on the other nodes, and a new join token. Raises ClientError, RequestRefused."""
    answer: JoinToken = session.request(args.config, "join-token", {"adds": JOINING})
    open_ports = [
        *ports.required_ports(load_settings(args), read_corosync_conf(args)),
        *ports.mirror_ports(load_settings(args)),
    ]
    print(f"These ports must be open between the nodes: {', '.join(f'{port} ({port.purpose})' for port in open_ports)}")
    print("On each other node, as root:")
    print(f"  {render.join_command(answer['from'])}")
    print(f"It asks for this token, which up to {JOINING} nodes may use within an hour: {answer['token']}", flush=True)


def startup_progress(status: Status, cluster: str, me: int, others: bool) -> Seen:
    """Return this node's startup progress, derived from the daemon's status."""
    if (status["cluster"], status["node"]["id"]) != (cluster, me) or status["foreign"]:
        return Seen(
            f"corosync and corolistener still run with an earlier corosync.conf{_manual_start_hint('restart corosync')}",
            share=1 / STAGES,
        )
    members = [node["id"] for node in status["nodes"] if node["member"]]
    names = vm_text.node_names(status["nodes"])
    name = vm_text.node_name(names, me)
    if not status["quorate"] or me not in members:
        return Seen(f"{name} is running, but has no quorum yet", share=2 / STAGES)
    if others and len(members) < 2:
        return Seen(f"{name} is running, but no other node is a member yet", share=2 / STAGES)
    if status["master"] is None or (status["master"] == me and not status["acting"]):
        return Seen(f"{name} is a member, and there is no master yet", share=3 / STAGES)
    return _settings_match_progress(status, [names[node] for node in members], names)


def _settings_match_progress(status: Status, members: Sequence[str], names: dict[int, str]) -> Seen:
    """Return the last stage of a member's start: its settings must equal those of the other `members`."""
    if different := [each for each in status["differences"] if each["setting"] != "version"]:
        each = different[0]
        other = vm_text.node_name(names, different[0]["node"])
        return Seen(
            f"this node is a member, but {each['setting']} is {each['there']} on {other}, and {each['here']} here",
            share=4 / STAGES,
        )
    equal = " with equal settings" if len(members) > 1 else ""
    shown = ", ".join(members)
    master = vm_text.node_name(names, status["master"])
    name = vm_text.node_name(names, status["node"]["id"])
    cluster = status["cluster"]
    return Seen(f"{name} is a member of cluster {cluster}{equal}: {shown}; master is {master}", 0)
