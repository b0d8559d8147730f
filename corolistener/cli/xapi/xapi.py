"""Make corolistener the cluster stack of xapi, in place of xhad."""

import argparse

from corolistener.cli.common.parser import Parser
from corolistener.cli.xapi import call, choose, corosync, install

SUBCOMMANDS = (
    install,
    corosync,
    choose,
    call,
)
"""Each module has `add_subcommand(subparsers)`, which adds its subcommands and sets `perform` for each."""


def add_arguments(parser: Parser) -> None:
    """Add the subcommands."""
    verbs = parser.add_subparsers(dest="action", required=True)
    for module in SUBCOMMANDS:
        module.add_subcommand(verbs)


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return the exit status. Raises RequestRefused, ConfigError, EffectError."""
    status: int = args.perform(args)
    return status
