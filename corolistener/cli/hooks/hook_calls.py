"""`hooks list` shows the configured hooks of the manager. `hooks run` calls a hook just as the daemon would."""

import argparse
import json
import os
import shlex
import subprocess
from collections.abc import Iterable
from typing import Any, NamedTuple

from corolistener.answers.status import Status
from corolistener.cli.common import outputs, session
from corolistener.cli.common.parser import EX_USAGE, complain, did_you_mean
from corolistener.cli.common.printing import print_lines
from corolistener.cli.hooks import vmmanager
from corolistener.client import ClientError
from corolistener.core.model.config import NodeEntry
from corolistener.errors import ConfigError, RequestRefused
from corolistener.host import trust
from corolistener.settings.schema import Settings, shipped_hook_path
from corolistener.text import render

COPYING = ("follow", "rejoin")


class Hook(NamedTuple):
    """One of the hooks through which the daemon controls the manager.

    - `program`: the hook's path, or None if the hook is not used.
    - `setting`: the name of the setting that enables the hook.
    - `verbs`: the verbs that the hook accepts. `hooks run` uses the first verb by default.
    """

    program: str | None
    setting: str
    verbs: tuple[str, ...]


def configured_hooks(settings: Settings) -> dict[str, Hook]:
    """Return the hooks that the daemon calls, by name."""
    database = settings.database.hook if settings.database.directory else None
    return {
        "service": Hook(settings.service.hook, "[service] hook", ("status", "start", "stop", "kill")),
        "database": Hook(database, "[database] directory", ("status", "promote", "demote", "kill", *COPYING)),
        "moved": Hook(settings.service.moved, "[service] moved", ("moved",)),
        "relocate": Hook(settings.service.relocate, "[service] relocate", ("relocate",)),
        "placed": Hook(settings.service.placed, "[service] placed", ("placed",)),
    }


def add_subcommands(verbs: Any) -> None:
    """Add the subcommands `list` and `run` to `hooks`."""
    listed = verbs.add_parser("list", help="list the manager's hooks and whether they can be run")
    listed.add_argument("--json", action="store_true", help="print JSON; keys are stable")
    listed.set_defaults(perform=_run_list)
    run = verbs.add_parser("run", help="call a hook as the daemon would")
    names = list(configured_hooks(Settings()))
    run.add_argument("name", metavar="NAME", choices=names, help=", ".join(names))
    run.add_argument("call", metavar="VERB", nargs="?", help="a verb from `hooks list` (default: the first verb listed)")
    run.add_argument("--dry-run", action="store_true", help="only print the command, its variables and its input")
    run.set_defaults(perform=run_hook)


def _why_not_runnable(program: str | None) -> str:
    if program is None:
        return ""
    if not os.path.isfile(program):
        return "does not exist"
    if not os.access(program, os.X_OK):
        return "is not executable: run chmod +x"
    return next((str(each) for each in trust.untrusted_program_errors([program])), "")


def _run_list(args: argparse.Namespace) -> int:
    session.warn_of_panic_if_running(args.config)
    hooks = configured_hooks(session.load_settings(args.config)) | {
        "node-changed": Hook(shipped_hook_path("node-changed"), "", ("add", "edit", "remove"))
    }
    problems = {name: _why_not_runnable(hook.program) for name, hook in hooks.items()}
    if args.json:
        found: list[outputs.Hook] = [
            {"name": name, "program": it.program, "verbs": list(it.verbs), "problem": problems[name]}
            for name, it in hooks.items()
        ]
        print(json.dumps(found, indent=2))
    else:
        rows: list[tuple[str, ...]] = [("hook", "state", "verbs", "program")]
        for name, hook in hooks.items():
            state = problems[name] or ("ready" if hook.program else "not used")
            rows.append((name, state, " ".join(hook.verbs), hook.program or f"see {hook.setting}"))
        print_lines(render.table(rows))
    return int(any(problems.values()))


def run_hook(args: argparse.Namespace) -> int:
    """Run the verb `args.call` of the hook `args.name`, and return its exit status."""
    from corolistener.effects.service import service
    from corolistener.host import programs

    settings = session.load_settings(args.config)
    hook = configured_hooks(settings)[args.name]
    verb = args.call or hook.verbs[0]
    if verb not in hook.verbs:
        complain(f"{args.name} has no verb {verb!r}" + (did_you_mean(verb, hook.verbs) or f"; one of {', '.join(hook.verbs)}"))
        return EX_USAGE
    if hook.program is None:
        raise RequestRefused("not-used", f"the hook {args.name} is not used: {hook.setting} is not set; set it first")
    if problem := _why_not_runnable(hook.program):
        raise ConfigError(hook.program, 0, problem)
    if not args.dry_run and verb not in ("status", *COPYING):
        why = f"only the daemon may call `{args.name} {verb}`, because it knows when that is safe; --dry-run shows the call"
        raise RequestRefused("unsafe", why)
    facts = (settings.database.hook_facts() if args.name == "database" else {}) | _collect_hook_facts(args, settings, verb)
    effect = service.Service(settings.service, settings.cluster.corosync_conf, facts=settings.hook_facts())
    variables, stdin = effect.hook_environment_and_stdin(verb, facts)
    limit_s = _hook_timeout_s(settings, verb)
    if args.dry_run:
        print(f"would run, for at most {limit_s:g} s: {shlex.join((hook.program, verb))}")
        print(*(f"  {name}={shlex.quote(value)}" for name, value in variables.items()), sep="\n")
        print(f"standard input: {stdin}", end="")
        return 0
    # Run the hook directly, bypassing effects/service/service, so that the operator sees live output and can use Ctrl-C.
    words = (hook.program, verb)
    environment = programs.ENVIRONMENT | variables
    try:
        code = subprocess.run(words, input=stdin.encode(), env=environment, cwd="/", timeout=limit_s, check=False).returncode
    except OSError as error:
        raise ConfigError(hook.program, 0, programs.explain_start_error(error, "the settings")) from None
    except subprocess.TimeoutExpired:
        raise RequestRefused("timed-out", f"{args.name} {verb}: timed out after {limit_s:g} s") from None
    complain(f"{args.name} {verb}: {programs.describe_exit(code)}: {_explain_exit_status(args.name, verb, code)}")
    return code if code >= 0 else 1


def _explain_exit_status(name: str, verb: str, code: int) -> str:
    """Return the meaning of exit status `code` for a verb of the hook `name`."""
    if verb != "status":
        return {0: "done", 75: "try again later"}.get(code, "failed")
    what = "the primary" if name == "database" else "the service"
    return {0: f"{what} runs here", 3: f"{what} does not run here"}.get(code, "failed")


def _hook_timeout_s(settings: Settings, verb: str) -> float:
    from corolistener.effects.service.service import KILL_S, STATUS_S
    from corolistener.engine.lanes import COPY_MS

    limits = {"status": STATUS_S, "kill": KILL_S} | dict.fromkeys(COPYING, COPY_MS / 1000)
    return limits.get(verb, settings.service.timeout_s)


def _collect_hook_facts(args: argparse.Namespace, settings: Settings, verb: str) -> dict[str, Any]:
    """Return the input values ("facts") that the hook needs for the command `verb`. Values that are not available now are left
    empty.

    Raises RequestRefused if calling the hook could stop a primary database.
    """
    from corolistener.host.corosync_conf import Versions

    if verb in ("status", "demote", "stop", "kill"):
        return {"reason": "leaving"} if args.name == "service" and verb != "status" else {}
    status = _fetch_status(args)
    cluster, _ = Versions(settings.cluster.corosync_conf).load()
    nodes = {int(each.id): each for each in cluster.nodes}
    me = master = ring = None
    quorate = False
    if status:
        me = nodes.get(status["node"]["id"])
        master = nodes.get(status["master"] or 0)
        ring = status["ring"]
        quorate = status["quorate"]
    if verb in COPYING:
        if not args.dry_run and (master in (None, me) or not quorate):
            raise RequestRefused(
                "unsafe", f"`database {verb}` would stop a primary database: run it only on a slave that has quorum"
            )
        return _database_copy_facts(settings, me, master)
    if verb == "promote":
        return {"replicas": _replica_addresses(cluster.nodes, me, status)}
    if verb in ("relocate", "placed"):
        return _fetch_vm_facts(args, status, lost=verb == "relocate")
    if verb == "moved":
        return {"former": master.id if master and master != me else None, "ring": ring}
    return {"reason": "elected", "ring": ring, "ports": cluster.ports}


def _database_copy_facts(settings: Settings, me: NodeEntry | None, master: NodeEntry | None) -> dict[str, Any]:
    """Return the input values for a hook call that copies the database: the primary's address and this node's name."""
    primary = settings.hook_facts()["cloud_ip"] or (master and master.address)
    return {"primary": primary, "node": me and (me.name or str(me.id))}


def _replica_addresses(nodes: Iterable[NodeEntry], me: NodeEntry | None, status: Status | None) -> str:
    """Return the addresses of the other members that replicate the database, separated by spaces."""
    members = {each["id"] for each in status["nodes"] if each["status"] == "joined"} if status else set()
    return " ".join(each.address for each in nodes if each.id in members and each != me and each.replicated)


def _fetch_vm_facts(args: argparse.Namespace, status: Status | None, lost: bool) -> dict[str, Any]:
    """Return all VMs and nodes. With `lost`, return the VMs that wait for a new node, and the nodes that accept VMs."""
    if not status:
        return {"vms": [], "nodes": []}
    with session.open_reader(args.config) as daemon:
        known = session.fetch_vms(daemon)
    takers = {each["id"] for each in known["nodes"] if each["takes"] or not lost}
    vms = [vm for vm in known["vms"] if vm["why"] in vmmanager.WAITING or not lost]
    return {
        "vms": [{"name": vm["name"], "uuid": vm["uuid"], "memory_mib": vm["memory_mib"], "node": vm["node"]} for vm in vms],
        "nodes": [{"id": it["id"], "name": it["name"], "address": it["ip"]} for it in status["nodes"] if it["id"] in takers],
    }


def _fetch_status(args: argparse.Namespace) -> Status | None:
    """Return the daemon's status. In a dry run, return None if the daemon cannot be reached."""
    try:
        with session.open_reader(args.config) as daemon:
            return daemon.status()
    except ClientError as error:
        if not args.dry_run:
            raise
        complain(f"{error}; input values that come from the daemon are left empty")
        return None
