"""Parses the command line, dispatches to the subcommands (verbs), and reports unknown arguments.

Each error is printed as one line on stderr. Exit status: 0 success, 1 refused or failed, 2 invalid command line, 3 timeout, 78
(EX_CONFIG) unusable configuration or input file.
"""

import argparse
import contextlib
import difflib
import errno
import importlib
import keyword
import re
import signal
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from io import TextIOWrapper
from types import ModuleType
from typing import Any, NoReturn

import corolistener
from corolistener.cli import listing, watch
from corolistener.cli.place import PATH
from corolistener.errors import ConfigError, CorolistenerError

VERBS = {
    "init": "make this machine the first node of a new cluster",
    "join": "add this machine to the cluster that ADDRESS belongs to",
    "import": "set up corolistener on an existing corosync cluster",
    "leave": "take this node out of the cluster: its VMs are moved off first",
    "run": "run the daemon in the foreground (used by systemd)",
    "status": "show the status of this node's daemon",
    "events": "show the event history; --follow: show new events as they occur",
    "incident": "show the timeline and VM downtime of a failure: last, list, show ID",
    "why": "explain the choice of master, the placement of a VM, or the state of a node",
    "check": "check the settings, corosync.conf, this machine and the other nodes for problems",
    "config": "show, compare, pull, push or revert corosync.conf; generate the shared key",
    "node": "list, add, edit or remove nodes of the cluster",
    "vm": "list, show, start, stop, migrate or relocate VMs; set the policy of a VM",
    "drain": "live-migrate all VMs off a node and put the node into maintenance",
    "maintenance": "turn maintenance on or off; a node in maintenance gets no new VMs",
    "plan": "show where VMs would restart if the given nodes failed: --lose NODE,...",
    "fence": "power off a lost node, test its fence agents, or confirm that it runs no VMs",
    "hooks": "manage the hooks for the manager, its database and libvirt: list, run, install, status",
    "panic": "stop fencing nodes and starting or moving VMs in the whole cluster: --reason TEXT",
    "recover": "leave panic mode and resume managing VMs",
    "nodes": "list the nodes with their state and the time when they joined",
    "services": "list the programs that are connected to this node's daemon",
    "wait": "wait until this node is a member; -q: until the cluster has a quorum",
    "expected": "set the expected votes: take votes from absent nodes, or restore them",
    "votes": "set the votes of a node",
    "kill": "terminate corosync on other nodes immediately",
    "version": "show versions; -r: apply this node's edited corosync.conf to all nodes",
    "debug": "set a log level while the daemon runs",
    "convert": "convert a cman cluster.conf, and print corosync.conf and the settings",
    "journal": "save the daemon's recent events and decisions for `replay`; list saved journals",
    "replay": "replay a saved journal and compare the decisions with the recorded ones",
    "simulate": "run a scenario or random faults in a simulated cluster, and show logs and actions",
    "let-go": "release the cloud IP, lock files and service after the daemon has stopped permanently",
    "prepare-restart": "keep the cloud IP, lock files and service during the next daemon restart",
}
"""The subcommands (verbs). Each is a module of this package (see `module_of`).

The module defines `arguments(parser)`, and `run(args)`, which returns the exit status.
"""
EX_USAGE, EX_CONFIG = 2, 78
FULL = (errno.ENOSPC, errno.EDQUOT)
PROGRAM = "corolistener"
CONFIG = "--config"
"""The --config option may be repeated, because both a wrapper script and its user may pass it. Other options with a
value may be given only once."""


class Parser(argparse.ArgumentParser):
    """An ArgumentParser that reports an error in one line, and suggests a similar valid word for a typo."""

    def __init__(self, prog: str, **options: Any) -> None:
        super().__init__(prog=prog, allow_abbrev=False, **options)
        self.add_argument(
            CONFIG, metavar="FILE", default=argparse.SUPPRESS, help=f"read the settings from FILE instead of {PATH}"
        )

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse as ArgumentParser does, and save the arguments so that `error` can add a hint."""
        self._words = list(args or ())
        return super().parse_known_args(args, namespace)

    def error(self, message: str) -> NoReturn:
        """Print the message in one line on stderr and exit with EX_USAGE."""
        complain(message + (self._dashed() if message.startswith("the following arguments are required") else ""))
        sys.exit(EX_USAGE)

    def _dashed(self) -> str:
        """Return a hint for the user if a name that begins with a dash was mistaken for an option; else ""."""
        known = self.options()
        names = (word for word in self._words if re.match("-[^0-9]", word) and word.partition("=")[0] not in known)
        name = next(names, "--")
        return f"; if {name!r} is a name, write the options first, then --, then the name" if name != "--" else ""

    def parse_all(self, words: Sequence[str]) -> argparse.Namespace:
        """Like parse_args, but if an option is unknown, the error message suggests a similar option."""
        found, unknown = self.parse_known_args(words)
        args: argparse.Namespace = found
        given = Counter(word.partition("=")[0] for word in words[: words.index("--") if "--" in words else None])
        if twice := next((name for name in self.options(valued=True) if given[name] > 1 and name != CONFIG), None):
            self.error(f"{twice} is given twice")
        if unknown:
            known = self.options()
            late = "--" in words and unknown[0].partition("=")[0] in known
            mend = "; options must be before --" if late else nearest(unknown[0], known)
            self.error(f"unknown {_kind(unknown[0])} {unknown[0]!r}{mend}")
        return args

    def options(self, valued: bool = False) -> list[str]:
        """Return all options of this parser and its subcommands. If `valued` is set, return only the
        options that take a value."""
        found = [option for option, action in self._option_string_actions.items() if not valued or action.nargs != 0]
        for action in self._actions:
            if isinstance(action, argparse._SubParsersAction):
                found += [option for parser in action.choices.values() for option in parser.options(valued)]
        return sorted(set(found))

    def _check_value(self, action: argparse.Action, value: object) -> None:
        if action.choices is not None and value not in action.choices:
            known = [str(choice) for choice in action.choices]
            what = "verb" if isinstance(action, argparse._SubParsersAction) else "/".join(action.option_strings) or action.dest
            self.error(f"unknown {what} {value!r}" + (nearest(str(value), known) or f"; one of {', '.join(known)}"))


def exclude(parser: argparse.ArgumentParser, one: argparse.Action, *others: argparse.Action) -> None:
    """Forbid combining the option `one` with any option in `others`. The options in `others` can still be used together."""
    for other in others:
        parser.add_mutually_exclusive_group()._group_actions += [one, other]


def some_nodes(text: str) -> list[str]:
    """Parse a list of nodes that are separated by commas."""
    nodes = [each.strip() for each in text.split(",") if each.strip()]
    if not nodes:
        raise argparse.ArgumentTypeError(f"expected nodes, found {text!r}")
    return nodes


def redaction(parser: Parser) -> None:
    """Add the options --redact, which is the default, and --no-redact."""
    text = "hide passwords, tokens and VM definitions (the default); --no-redact includes them"
    parser.add_argument("--redact", action=argparse.BooleanOptionalAction, default=True, help=text)


def _kind(word: str) -> str:
    return "option" if word.startswith("-") else "word"


def nearest(word: str, known: Iterable[str]) -> str:
    """Return "; did you mean ...?", or "" if no known word is similar."""
    near = difflib.get_close_matches(word.partition("=")[0], list(known), 1, 0.6)
    return f"; did you mean {near[0]!r}?" if near else ""


_complaints = set[str]()
"""The error messages already printed. Used to suppress duplicates, which occur when a verb loads the settings or queries the
daemon several times."""


def complain(message: object) -> None:
    """Print one line on stderr, unless the same line was already printed."""
    if str(message) not in _complaints:
        _complaints.add(str(message))
        print(f"{PROGRAM}: {message}", file=sys.stderr)


def run(words: Sequence[str]) -> int:
    """Run the command line `words` and return the exit status.

    Raises SystemExit after --help, --version or an argparse error.
    """
    _complaints.clear()
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")  # escape characters that the terminal's encoding lacks
    return guarded(lambda: _understood(parser().parse_all(words)))


def _understood(args: argparse.Namespace) -> int:
    if args.list:
        return _list(args)
    if args.json or args.watch:
        complain(f"{'--json' if args.json else '--watch'} must be used with -l or after a verb")
        return EX_USAGE
    if args.verb is None:
        complain(f"a verb is missing: one of {', '.join(VERBS)}; see --help")
        return EX_USAGE
    if args.verb not in VERBS:
        complain(f"unknown verb {args.verb!r}" + (nearest(args.verb, VERBS) or f"; one of {', '.join(VERBS)}"))
        return EX_USAGE
    return _verb(args.verb, args.rest, args.config)


def _list(args: argparse.Namespace) -> int:
    if args.verb is not None:
        complain(f"-l takes no verb: {args.verb!r}")
        return EX_USAGE
    return _run(lambda: listing.run(args.json, args.config), args)


def _verb(verb: str, words: Sequence[str], config: str | None) -> int:
    module = module_of(verb)
    own = Parser(f"{PROGRAM} {verb}", description=str(module.__doc__).partition("\n\n")[0])
    own.set_defaults(config=config)
    module.arguments(own)
    watch.offer(own, verb)
    args = own.parse_all(words)
    return _run(lambda: module.run(args), args)


def _run(command: Callable[[], int], args: argparse.Namespace) -> int:
    def again() -> int:
        _complaints.clear()
        return command()

    with interruptible():
        return watch.repeat(again, args.json) if getattr(args, "watch", False) else command()


def module_of(verb: str) -> ModuleType:
    """Import the module of a verb. In the module name, `-` becomes `_`, and a Python keyword gets a
    trailing `_` (`import_`)."""
    name = verb.replace("-", "_")
    return importlib.import_module(f"corolistener.cli.{name}{'_' if keyword.iskeyword(name) else ''}")


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    """Make Ctrl-C raise KeyboardInterrupt, so that a command can clean up. A second Ctrl-C ends the program at once.

    Outside this context manager, the first Ctrl-C ends the program (see __main__), because an exception during an import cannot
    be handled.
    """

    def interrupt(*_: object) -> NoReturn:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        raise KeyboardInterrupt

    if signal.getsignal(signal.SIGINT) != signal.SIG_DFL:  # SIGINT is ignored, or the calling program handles it
        yield
        return

    def ignored(lost: Any) -> None:
        """End the program if Ctrl-C has interrupted a destructor or callback.

        Python would ignore the KeyboardInterrupt there.
        """
        if lost.exc_type is KeyboardInterrupt:
            signal.raise_signal(signal.SIGINT)
        sys.__unraisablehook__(lost)

    signal.signal(signal.SIGINT, interrupt)
    sys.unraisablehook = ignored
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        sys.unraisablehook = sys.__unraisablehook__


def parser() -> Parser:
    """Return the top-level parser, which reads the global options and the name of the subcommand."""
    width = max(map(len, VERBS))
    verbs = "\n".join(f"  {verb:{width}}  {text}" for verb, text in VERBS.items())
    own = Parser(
        PROGRAM,
        usage=f"{PROGRAM} [--config FILE] VERB ...\n       {PROGRAM} [--config FILE] -l [--json] [--watch]",
        epilog=f"verbs (each accepts --help):\n{verbs}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    own.set_defaults(config=None)
    own.add_argument("-l", "--list", action="store_true", help="list the nodes, the master and the priorities")
    own.add_argument("--json", action="store_true", help="with -l: print JSON, with additional details")
    watch.offer(own, "-l")
    own.add_argument("--version", action="version", version=f"{PROGRAM} {corolistener.__version__}")
    own.add_argument("verb", nargs="?", metavar="VERB", help=argparse.SUPPRESS)
    own.add_argument("rest", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)
    return own


def guarded(verb: Callable[[], int]) -> int:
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
