"""The help of each everyday command says what it does to the guests, and has examples that the parser accepts."""

import argparse
import shlex

import pytest

from corolistener.cli import verbs
from corolistener.cli.common.help_texts import HELP
from corolistener.core.model.config import VmConfig


def parser_of(command):
    verb, *actions = command.split()
    parser = verbs.parser_of(verb)
    for action in actions:
        parser = subcommands(parser)[action]
    return parser


def subcommands(parser):
    found = [action.choices for action in parser._actions if isinstance(action, argparse._SubParsersAction)]
    return found[0] if found else {}


EVERYDAY = [
    *verbs.GROUPS["everyday"],
    *(f"{verb} {action}" for verb in ("vm", "mirror") for action in subcommands(parser_of(verb))),
    *("drain", "maintenance", "balance", "drill", "disarm", "arm", "leave", "fence", "why", "incident", "init", "join"),
]


@pytest.mark.parametrize("command", EVERYDAY)
def test_the_help_speaks_of_the_guests_and_has_an_example(command):
    before, _, examples = parser_of(command).format_help().partition("\nexamples:\n")
    assert "guest" in before.partition("\noptions:")[0].lower()
    assert examples.startswith(f"  corolistener {command}")


@pytest.mark.parametrize("example", [example for each in HELP.values() for example in each.examples if "--help" not in example])
def test_the_parser_accepts_the_example(example):
    verb, *words = shlex.split(example)
    assert verbs.parser_of(verb).parse_all(words)


@pytest.mark.parametrize("command", ["vm stop", "vm restart", "vm relocate"])
def test_the_help_names_the_power_cut_with_the_default_timeout(command):
    text = " ".join(parser_of(command).format_help().split())
    assert f"after {VmConfig().shutdown_ms // 1000} s (vms.shutdown_timeout_s) or a longer --timeout" in text


@pytest.mark.parametrize("verb", verbs.LISTED)
def test_every_subcommand_has_a_description(verb):
    parser = verbs.parser_of(verb)
    assert all(each.description for each in (parser, *subcommands(parser).values()))
