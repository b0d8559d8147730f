"""All options of all verbs, and all settings: `none`, lists, durations, secrets in errors, and control characters."""

import argparse
import contextlib
import sys
from collections.abc import Iterator

import pytest

from corolistener.cli import verbs
from corolistener.cli.common import printing, session
from corolistener.cli.common.colour import RED, colourize
from corolistener.cli.common.parser import Parser, _complaints
from corolistener.settings import redaction, schema
from corolistener.wire import redact

TOKEN = "HUNTERQ2ABCDEFGHIJKLMNOPQRSTUVWX"
SECRETS = (
    "ops:hunter2@mail.example.org:587",
    "qemu+ssh://root:a/b@hunter2@host/system",
    "ops:my hunter2@host",
    "https://hooks.example.org/services/hunter2?key=hunter2",
    "password=hunter2",
    TOKEN,
)


def parser_of(verb: str) -> Parser:
    parser = Parser(verb)
    verbs.module_of(verb).add_arguments(parser)
    return parser


def parsed(verb: str, *words: str) -> argparse.Namespace:
    return parser_of(verb).parse_all(words)


def places(parser: argparse.ArgumentParser) -> Iterator[list[str]]:
    """Yield the words before each place for a value."""
    yield []
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            yield from ([name, *words] for name, below in action.choices.items() for words in places(below))
        elif action.option_strings and action.nargs != 0:
            yield action.option_strings[:1]


@pytest.mark.parametrize("word", ["none", "None", ""])
def test_none_clears(word):
    args = parsed("vm", "set", "a", *(f"--{name}={word}" for name in ("together", "apart", "nodes", "prefer")))
    assert args.together == args.apart == args.nodes == args.prefer == []
    assert parsed("node", "edit", "n1", "--name", word).name == ""
    assert parsed(verbs.AGENT, "add", "n1", "fence_x", "--group", word).group == ""


def test_lists_and_durations():
    args = parsed("vm", "set", "a", "--together", "x y, z", "--prefer", "n1=9 n2, node 4 = 5", "--nodes", "any")
    assert (args.together, args.prefer, args.nodes) == (["x", "y", "z"], [("n1", 9), ("n2", 100), ("node 4", 5)], [])
    assert parsed("node", "add", "--address", "10.0.0.1 10.1.0.1").address == "10.0.0.1,10.1.0.1"
    assert [parsed("drain", "n1", "--timeout", each).timeout for each in ("90", "1m 30s", "1.5min")] == [90] * 3
    nodes = [(1, "a"), (2, "b"), (4, "a b c")]
    assert [session._split_node_argument(each, nodes) for each in ("a b", "node 4", "a b c")] == [
        ["a", "b"],
        ["node 4"],
        ["a b c"],
    ]
    with pytest.raises(SystemExit):
        parsed("vm", "set", "a", "--together", "none,x")


def test_no_option_echoes_a_secret(capsys):
    for verb in (*verbs.VERBS, verbs.AGENT):
        parser = parser_of(verb)
        for words in places(parser):
            for secret in SECRETS:
                _complaints.clear()
                with contextlib.suppress(SystemExit):
                    parser.parse_all([*words, secret, f"--unknown={secret}"])
                assert "hunter" not in capsys.readouterr().err.lower(), (verb, words)


def test_no_setting_echoes_a_secret():
    for secret in SECRETS:
        for form in ('{} = "{}"', '{} = ["{}"]', '{} = {{ a = "{}" }}'):
            for table in schema.TABLES:
                text = "\n".join(form.format(key, secret) for key in redaction.kinds_by_key() if key.startswith(f"{table}."))
                problems = schema.read_shared_alone(text.encode(), "x").problems
                assert "hunter" not in str(problems).lower()


@pytest.mark.parametrize(
    "text",
    [
        "notify.smtp_password: expected a password; give password=- or password=@FILE",
        "/etc/a.toml:3: expected 'ops@example.org', found 'postgresql@15-main.service'",
        "qemu+ssh://root@host:22/system at http://[::1]:80/ isn't there",
    ],
)
def test_advice_is_not_masked(text):
    assert redact.mask_message(text) == text


def test_only_our_own_escape_codes_reach_the_terminal(capsys, monkeypatch):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    with printing.filtered_output():
        print("\033[31m\u202e\x9b\rä qemu+ssh://root:hunter2@host/system")
        printing.print_lines([colourize("a\nb", RED), "c"])
    assert capsys.readouterr().out == "?[31m???ä qemu+ssh://root:***@host/system\n\033[31ma?b\033[0m\nc\n"


def test_a_file_gets_hints_for_durations_and_lists():
    read = schema.read_shared_alone(b'[vms]\nshared_storage = ["/a /b"]\nhold_off_s = "2min"\n', "x")
    assert "'/a /b' is one path" in str(read.warnings[0])
    assert str(read.problems[0]).endswith("; write 120 without quotes")
