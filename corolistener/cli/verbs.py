"""Parses the command line, dispatches to the subcommands (verbs), and reports unknown arguments.

Each error is printed as one line on stderr. Exit status: 0 success, 1 refused or failed, 2 invalid command line, 3 timeout, 78
(EX_CONFIG) unusable configuration or input file.
"""

import argparse
import contextlib
import errno
import importlib
import keyword
import sys
from collections.abc import Callable, Sequence
from io import TextIOWrapper
from types import ModuleType

import corolistener
from corolistener.cli.common import listing, modules, watch
from corolistener.cli.common.parser import (
    EX_CONFIG,
    EX_USAGE,
    PROGRAM,
    Parser,
    _complaints,
    complain,
    interruptible,
)
from corolistener.cli.common.printing import filtered_output
from corolistener.cli.common.suggestions import suggest_verb
from corolistener.errors import ConfigError, CorolistenerError

ABOUT = """\
High availability for libvirt's virtual machines on a corosync cluster. If a
node fails, its VMs start on the other nodes, once it is proven that they run
nowhere else. A service and its IP address can fail over too.

To make a cluster, begin with `corolistener init`. If something is wrong, begin
with `corolistener status`. The manual is in /usr/share/doc/corolistener, and in
corolistener(8)."""

GROUPS = {
    "everyday": {
        "status": "show whether all is well, what is wrong, and what to do",
        "top": "show nodes, service, VMs with problems and the last events on one screen",
        "vm": "list, show, start, stop, migrate or relocate VMs; set the policy of a VM",
        "mirror": "disks with a copy on two hosts: list, create, grow, remove, repair, discard",
        "events": "show what has happened on all hosts; --follow: show new events as they occur",
        "check": "check the settings, corosync.conf, this machine and the other nodes for problems",
        "plan": "show where VMs would restart if the given nodes failed: --lose NODE,...",
        "web": "serve a read-only web page about the cluster, and metrics",
    },
    "set-up": {
        "init": "make this machine the first node of a new cluster",
        "join": "add this machine to the cluster that ADDRESS belongs to",
        "node": "list, add, edit or remove nodes of the cluster",
        "settings": "show or change the settings of all nodes: show, get, set, unset, edit, diff, restart",
        "fence": "power off a lost node, or confirm that it is off; agent: add, list or remove fence agents",
        "disk": "format the heartbeat disk, or show what the nodes write on it: format, status, dump",
        "notify": "send a test message to the receivers of notifications: test",
        "config": "show, compare, pull, push or revert corosync.conf; generate the shared key",
        "database": "set up the manager's PostgreSQL database, show its replicas, or accept a loss",
        "hooks": "manage the hooks for the manager, its database and libvirt: list, run, install, status",
    },
    "planned work": {
        "drain": "live-migrate all VMs off a node and put the node into maintenance",
        "maintenance": "turn maintenance on or off; a node in maintenance gets no new VMs",
        "drill": "prove the failover: drain a node, take it down for real, and measure",
        "balance": "mend broken placement rules and even out memory by few live migrations",
        "service": "pause or resume the watching of service and database; clear: forget failures",
        "disarm": "let all VMs run unprotected, for work on network, storage or corosync: --reason TEXT",
        "arm": "compare what runs with the ledger, and protect the VMs again",
        "prepare-restart": "keep the cloud IP, lock files and service during the next daemon restart",
        "leave": "take this node out of the cluster: its VMs are moved off first",
    },
    "trouble": {
        "why": "explain the choice of master, the placement of a VM, or the state of a node",
        "incident": "show the timeline and the cost of a failure: last, list, show ID",
        "panic": "stop fencing nodes and starting or moving VMs in the whole cluster: --reason TEXT",
        "recover": "leave panic mode, or go on without a majority that is gone",
        "journal": "save the daemon's recent events and decisions for `replay`; list saved journals",
        "replay": "replay a saved journal and compare the decisions with the recorded ones",
        "simulate": "run a scenario or random faults in a simulated cluster, and show logs and actions",
        "debug": "set a log level while the daemon runs",
    },
    "from other systems": {
        "import": "set up corolistener on an existing corosync cluster",
        "convert": "convert a cman cluster.conf, and print corosync.conf and the settings",
        "xapi": "be the cluster stack of xapi, in place of xhad",
        "nodes": "list the nodes with their state and the time when they joined",
        "services": "list the programs that are connected to this node's daemon",
        "wait": "wait until this node is a member; -q: until the cluster has a quorum",
        "expected": "set the expected votes: take votes from absent nodes, or restore them",
        "votes": "set the votes of a node",
        "kill": "terminate corosync on other nodes immediately",
        "version": "show versions; -r: apply this node's edited corosync.conf to all nodes",
    },
}
"""The verbs that --help lists, each with its description."""
LISTED = tuple(verb for verbs in GROUPS.values() for verb in verbs)
HIDDEN = ("run", "keeper", "let-go", "hold-lock")
"""The verbs that only systemd and the daemon call. Help, suggestions and completion do not offer them."""
VERBS = (*LISTED, *HIDDEN)
"""The subcommands (verbs). Each is a module of this package or of one of its folders (see `module_of`).

The module defines `add_arguments(parser)`, and `run(args)`, which returns the exit status.
"""
FOLDERS = {
    "setup": ("init", "join", "import", "leave", "config", "node", "disk", "convert"),
    "checks": ("check",),
    "settings": ("settings",),
    "vms": ("vm", "drain", "maintenance", "balance", "plan", "fence", "panic", "recover", "disarm", "arm"),
    "history": ("events", "incident", "why", "journal", "replay"),
    "cman": ("nodes", "services", "wait", "expected", "votes", "kill", "version", "debug"),
    "drill": ("drill", "hold-lock"),
    "mirror": ("mirror",),
    "hooks": ("hooks",),
    "notify": ("notify",),
    "database": ("database",),
    "xapi": ("xapi",),
    "top": ("top",),
}
AGENT = "fence agent"
OVERVIEW = "`corolistener --help` lists the verbs"
FULL = (errno.ENOSPC, errno.EDQUOT)


def run(words: Sequence[str]) -> int:
    """Run the command line `words` and return the exit status.

    Raises SystemExit after --help, --version or an argparse error.
    """
    _complaints.clear()
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # escape characters that the terminal's encoding lacks
    return run_and_report_errors(lambda: _dispatch_command(parser().parse_all(words)))


def _dispatch_command(args: argparse.Namespace) -> int:
    if args.list:
        return _run_listing(args)
    if args.json or args.watch:
        complain(f"{'--json' if args.json else '--watch'} must be used with -l or after a verb")
        return EX_USAGE
    if args.verb is None:
        complain(f"a verb is missing: {OVERVIEW}")
        return EX_USAGE
    if args.verb not in VERBS:
        complain(f"unknown verb {args.verb!r}" + (suggest_verb("", args.verb, LISTED) or f"; {OVERVIEW}"))
        return EX_USAGE
    if args.verb == "status":
        return _run_status_with_fallback(args)
    return _run_verb(args.verb, args.rest, args.config)


def _run_status_with_fallback(args: argparse.Namespace) -> int:
    """Run `status`. If that fails, also say what is known without a daemon."""
    try:
        return _run_verb(args.verb, args.rest, args.config)
    except OSError:
        raise  # the output has failed, not the daemon
    except Exception as error:  # a bad update can raise anything
        if isinstance(error, CorolistenerError):
            complain(error)
        with contextlib.suppress(Exception):  # the first error is the one to repair
            from corolistener.cli.common import daemonless

            words = [word for word in args.rest if word not in ("--verbose", "--watch")]
            _, config = listing.parse_options(words) or (False, None)  # the verb's own parser may be broken
            for line in daemonless.status_lines(config or args.config):
                complain(line)
        raise


def _run_listing(args: argparse.Namespace) -> int:
    if args.verb is not None:
        complain(f"-l takes no verb: {args.verb!r}")
        return EX_USAGE
    return _run_once_or_watch(lambda: listing.run(args.json, args.config), args)


def _run_verb(verb: str, words: Sequence[str], config: str | None) -> int:
    verb, words = resolve_fence_agent_verb(verb, words)
    module = module_of(verb)
    own = parser_of(verb)
    own.set_defaults(config=config)
    args = own.parse_all(words)
    if verb == "run":  # the daemon's log does its own quoting
        return _run_once_or_watch(lambda: module.run(args), args)
    with filtered_output():
        return _run_once_or_watch(lambda: module.run(args), args)


def parser_of(verb: str) -> Parser:
    """Return the parser of a verb's arguments."""
    module = module_of(verb)
    own = Parser(f"{PROGRAM} {verb}", description=str(module.__doc__).partition("\n\n")[0])
    module.add_arguments(own)
    watch.add_option(own, verb)
    return own


def resolve_fence_agent_verb(verb: str, words: Sequence[str]) -> tuple[str, Sequence[str]]:
    """Return AGENT and its arguments for `fence agent ...`, else the arguments. In `fence agent` alone, agent names a node."""
    actions = {"-h", "--help", "add", "list", "remove", "programs", "options"}
    asks = len(words) > 1 and (not words[1].startswith("-") or not actions.isdisjoint(words))
    return (AGENT, words[1:]) if verb == "fence" and asks and words[0] == "agent" else (verb, words)


def _run_once_or_watch(command: Callable[[], int], args: argparse.Namespace) -> int:
    def rerun_command() -> int:
        _complaints.clear()
        return command()

    with interruptible():
        try:
            return watch.repeat_listing(rerun_command, args.json) if getattr(args, "watch", False) else command()
        except CorolistenerError as error:
            from corolistener.cli.checks import first_step
            from corolistener.client import ClientError

            if not isinstance(error, ClientError) or not first_step.needs_setup(args.config):
                raise
            complain(first_step.INIT)
            return 1


def module_of(verb: str) -> ModuleType:
    """Import the module of a verb. In the module name, `-` becomes `_`, and a Python keyword gets a
    trailing `_` (`import_`)."""
    if verb == AGENT:
        return importlib.import_module("corolistener.cli.settings.agents")
    name = verb.replace("-", "_")
    folder = "".join(f"{folder}." for folder, verbs in FOLDERS.items() if verb in verbs)
    return importlib.import_module(f"corolistener.cli.{folder}{name}{'_' if keyword.iskeyword(name) else ''}")


def parser() -> Parser:
    """Return the top-level parser, which reads the global options and the name of the subcommand."""
    width = max(map(len, LISTED))
    lines = ["Each verb accepts --help."]
    for title, verbs in GROUPS.items():
        lines += ["", f"{title}:", *(f"  {verb:{width}}  {text}" for verb, text in verbs.items())]
    own = Parser(
        PROGRAM,
        usage=f"{PROGRAM} [--config FILE] VERB ...\n       {PROGRAM} [--config FILE] -l [--json] [--watch]",
        description=ABOUT,
        epilog="\n".join(lines),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    own.set_defaults(config=None)
    own.add_argument("-l", "--list", action="store_true", help="list the nodes, the master and the priorities")
    own.add_argument("--json", action="store_true", help="with -l: print JSON, with additional details")
    watch.add_option(own, "-l")
    own.add_argument("--version", action="version", version=f"{PROGRAM} {corolistener.__version__}")
    own.add_argument("verb", nargs="?", metavar="VERB", help=argparse.SUPPRESS)
    own.add_argument("rest", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)
    return own


def run_and_report_errors(verb: Callable[[], int]) -> int:
    """Run `verb` and return its exit status. A CorolistenerError is printed as a one-line message."""
    try:
        try:
            return verb()
        finally:
            print(end="", flush=True)  # flush now, because a write error cannot be reported while the interpreter exits
    except ConfigError as error:
        complain(error)
        return EX_CONFIG
    except CorolistenerError as error:
        complain(error)
        return 1
    except ModuleNotFoundError as error:
        complain(modules.describe_missing(error))
        return 1
    except BrokenPipeError:  # the process that reads our output has closed the pipe
        listing.discard_output()
        return 1
    except OSError as error:
        if error.errno not in FULL or error.filename is not None:
            raise  # this is a bug, because expected file errors are raised as CorolistenerError
        listing.discard_output()
        complain(f"standard output: {error.strerror}")
        return 1
    except KeyboardInterrupt:
        return 130
    except RuntimeError as error:
        if not isinstance(error.__cause__, KeyboardInterrupt):
            raise
        return 130  # Python 3.11 wraps a Ctrl-C that interrupts the creation of a class
