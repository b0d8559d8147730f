"""The argument parser of every subcommand, the one-line error messages, and Ctrl-C."""

import argparse
import contextlib
import difflib
import re
import signal
import sys
import textwrap
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, NoReturn

from corolistener.cli.common import suggestions
from corolistener.cli.common.help_texts import HELP
from corolistener.cli.common.printing import make_printable
from corolistener.cli.common.run_directory import PATH
from corolistener.settings.words import means_no_value, parse_duration, parse_list
from corolistener.wire import redact

EX_USAGE = 2
EX_CONFIG = 78
PROGRAM = "corolistener"
EXAMPLES = "examples:"
CONFIG = "--config"
"""The --config option may be repeated, because both a wrapper script and its user may pass it. Other options with a
value may be given only once."""


class _Paragraphs(argparse.HelpFormatter):
    """Wraps each paragraph of a description by itself, and leaves examples as they are."""

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        if text.startswith(EXAMPLES):
            return text
        paragraphs = (" ".join(paragraph.split()) for paragraph in text.split("\n\n"))
        return "\n\n".join(textwrap.fill(paragraph, width, break_on_hyphens=False) for paragraph in paragraphs)


class _Subcommands(argparse._SubParsersAction):  # type: ignore[type-arg]
    """Subcommands whose line in their verb's help is also their own description."""

    def add_parser(self, name: str, **options: Any) -> Any:
        if summary := options.get("description") or options.get("help"):
            options["description"] = f"{summary[0].upper()}{summary[1:].removesuffix('.')}."
        return super().add_parser(name, **options)


class Parser(argparse.ArgumentParser):
    """An ArgumentParser that reports an error in one line, and suggests a similar valid word for a typo."""

    def __init__(self, prog: str, **options: Any) -> None:
        options.setdefault("formatter_class", _Paragraphs)
        super().__init__(prog=prog, allow_abbrev=False, **options)
        self.register("action", "parsers", _Subcommands)
        self.command = prog.removeprefix(PROGRAM).strip()
        if more := HELP.get(self.command):
            self.description = f"{self.description}\n\n{more.guests}"
            self.epilog = "\n".join([EXAMPLES, *(f"  {PROGRAM} {example}" for example in more.examples)])
        self.add_argument(
            CONFIG, metavar="FILE", default=argparse.SUPPRESS, help=f"read the settings from FILE instead of {PATH}"
        )

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse as ArgumentParser does, and save the arguments so that `error` can add a hint."""
        self._words = list(args or ())
        return super().parse_known_args(args, namespace)

    def error(self, message: str) -> NoReturn:
        """Print the message in one line on stderr and exit with EX_USAGE."""
        complain(message + (self._leading_dash_hint() if message.startswith("the following arguments are required") else ""))
        sys.exit(EX_USAGE)

    def _leading_dash_hint(self) -> str:
        """Return a hint for the user if a name that begins with a dash was mistaken for an option; else ""."""
        known = self.option_strings()
        names = (word for word in self._words if re.match("-[^0-9]", word) and word.partition("=")[0] not in known)
        name = next(names, "--")
        return f"; if {name!r} is a name, write the options first, then --, then the name" if name != "--" else ""

    def parse_all(self, words: Sequence[str]) -> argparse.Namespace:
        """Like parse_args, but if an option is unknown, the error message suggests a similar option."""
        found, unknown = self.parse_known_args(words)
        args: argparse.Namespace = found
        given = Counter(word.partition("=")[0] for word in words[: words.index("--") if "--" in words else None])
        if twice := next((name for name in self.option_strings(valued=True) if given[name] > 1 and name != CONFIG), None):
            self.error(f"{twice} is given twice")
        if unknown:
            self._chosen_subcommand(args)._refuse_word(unknown[0], after_dashes="--" in words)
        return args

    def _chosen_subcommand(self, args: argparse.Namespace) -> "Parser":
        """Return the parser of the subcommand that was typed, or this parser if there is none."""
        for action in self._actions:
            if isinstance(action, _Subcommands) and (name := getattr(args, action.dest, None)):
                chosen: Parser = action.choices[name]
                return chosen._chosen_subcommand(args)
        return self

    def _refuse_word(self, word: str, after_dashes: bool) -> NoReturn:
        """Exit with an error about a word that this command does not take. Suggest only its own options."""
        known = list(self._option_string_actions)
        see_help = f"; see `{self.prog} --help`"
        if not word.startswith("-"):
            self.error(f"unknown word {word!r}{see_help}")
        if word.partition("=")[0] in known:
            place = "before --" if after_dashes else f"after `{self.command}`"
            self.error(f"unknown option {word!r}; options must be {place}")
        self.error(f"unknown option {word!r}{suggestions.suggest_option(word, known) or see_help}")

    def option_strings(self, valued: bool = False) -> list[str]:
        """Return all options of this parser and its subcommands. If `valued` is set, return only the
        options that take a value."""
        found = [option for option, action in self._option_string_actions.items() if not valued or action.nargs != 0]
        for action in self._actions:
            if isinstance(action, argparse._SubParsersAction):
                found += [option for parser in action.choices.values() for option in parser.option_strings(valued)]
        return sorted(set(found))

    def _check_value(self, action: argparse.Action, value: object) -> None:
        if action.choices is not None and value not in action.choices:
            known = [str(choice) for choice in action.choices]
            what = "verb" if isinstance(action, argparse._SubParsersAction) else "/".join(action.option_strings) or action.dest
            if what == "verb":
                guess = suggestions.suggest_verb(self.command, str(value), known)
            else:
                guess = suggestions.suggest_spelling(str(value), known)
            self.error(f"unknown {what} {value!r}" + (guess or f"; one of {', '.join(known)}"))


def forbid_combination(parser: argparse.ArgumentParser, one: argparse.Action, *others: argparse.Action) -> None:
    """Forbid combining the option `one` with any option in `others`. The options in `others` can still be used together."""
    for other in others:
        parser.add_mutually_exclusive_group()._group_actions += [one, other]


def parse_list_argument(text: str, is_item: Callable[[str], object] = bool) -> list[str]:
    """Parse a list, as `settings.words.parse_list` does."""
    if ":" in text.rpartition("@")[0]:  # a refusal could quote a part of USER:PASSWORD@HOST, which is not masked
        return [text]
    try:
        return parse_list(text, is_item)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def split_nonempty_list(text: str) -> list[str]:
    """Split a list that needs an item. Any other text is returned as the only item, for the caller to refuse."""
    with contextlib.suppress(argparse.ArgumentTypeError):
        return parse_list_argument(text) or [text]
    return [text]


def parse_node_list(text: str) -> list[str]:
    """Parse a list of nodes. Only `session.resolve_nodes` can split at blanks, because the name of a node may contain them."""
    nodes = parse_list_argument(text, lambda word: False)
    if not nodes:
        raise argparse.ArgumentTypeError(f"expected nodes, found {text!r}")
    return nodes


def whole_number(least: int = 0, most: int | None = None) -> Callable[[str], int]:
    """Return the type of an argument that is a whole number from `least` to `most`."""
    limits = f"from {least}" if most is None else f"from {least} to {most}"

    def parse_whole_number(text: str) -> int:
        if re.fullmatch(r"-?[0-9]{1,100}", text) and int(text) >= least and (most is None or int(text) <= most):
            return int(text)
        raise argparse.ArgumentTypeError(f"expected a whole number {limits}, found {text[:60]!r}")

    return parse_whole_number


def parse_seconds(text: str, unit: str = "s") -> float:
    """Parse a number of seconds, or of another `unit`, or a duration such as 2min."""
    with contextlib.suppress(ValueError):
        return float(text)
    try:
        return float(parse_duration(text, unit))
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def parse_optional_name(text: str) -> str:
    """Parse a name that `none` clears; return "" then."""
    return "" if means_no_value(text) else text


def add_redact_options(parser: Parser) -> None:
    """Add the options --redact, which is the default, and --no-redact."""
    text = "hide passwords, tokens and VM definitions (the default); --no-redact includes them"
    parser.add_argument("--redact", action=argparse.BooleanOptionalAction, default=True, help=text)


def did_you_mean(word: str, known: Iterable[str]) -> str:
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
        print(f"{PROGRAM}: {make_printable(redact.mask_message(str(message)))}", file=sys.stderr)


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    """Make Ctrl-C raise KeyboardInterrupt, so that a command can clean up. A second Ctrl-C ends the program at once.

    Outside this context manager, the first Ctrl-C ends the program (see __main__), because an exception during an import cannot
    be handled.
    """

    def raise_keyboard_interrupt(*_: object) -> NoReturn:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        raise KeyboardInterrupt

    if signal.getsignal(signal.SIGINT) != signal.SIG_DFL:  # SIGINT is ignored, or the calling program handles it
        yield
        return

    def on_unraisable(lost: Any) -> None:
        """End the program if Ctrl-C has interrupted a destructor or callback.

        Python would ignore the KeyboardInterrupt there.
        """
        if lost.exc_type is KeyboardInterrupt:
            signal.raise_signal(signal.SIGINT)
        sys.__unraisablehook__(lost)

    signal.signal(signal.SIGINT, raise_keyboard_interrupt)
    sys.unraisablehook = on_unraisable
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        sys.unraisablehook = sys.__unraisablehook__
