"""Run the keeper, which ends the service if the daemon does not renew its deadline. The keeper's systemd unit runs this."""

import argparse
import os
import time

from corolistener.cli.common.parser import Parser
from corolistener.effects.keeper import files, process
from corolistener.effects.state import directories
from corolistener.errors import EffectError
from corolistener.settings import last_good

TRIES = 10
"""The daemon holds the lock for a moment when it looks for the keeper."""


def add_arguments(parser: Parser) -> None:
    """This verb has no arguments."""


def run(args: argparse.Namespace) -> int:
    """Replace this process with the keeper. It needs no valid settings. Raises ConfigError or EffectError."""
    directory = last_good.run_directory(args.config)
    directories.require_safe_run_directory(directory)
    try:
        os.makedirs(directory, 0o755, exist_ok=True)
        for _ in range(TRIES):
            if (descriptor := files.try_lock(directory, files.SUPERVISED)) is not None:
                os.dup2(descriptor, 0)
                os.set_inheritable(0, True)
                words = process.keeper_command(directory)
                os.execv(words[0], words)
            time.sleep(0.02)
    except OSError as error:
        raise EffectError("keeper", f"{error.filename or directory}: {error.strerror}") from None
    raise EffectError("keeper", f"a keeper already runs for {directory}")
