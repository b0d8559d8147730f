"""Asks before a command destroys data."""

import argparse

from corolistener.cli.common import session
from corolistener.errors import RequestRefused

UNCHANGED = "nothing was changed"


def confirm_data_loss(args: argparse.Namespace, question: str) -> None:
    if args.yes:
        return
    if not session.is_interactive():
        raise RequestRefused("unconfirmed", f"{UNCHANGED}: add --yes to destroy this data")
    session.require_confirmation(question)
