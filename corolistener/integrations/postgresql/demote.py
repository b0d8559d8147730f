"""The verbs `demote` and `kill`."""

from corolistener.integrations.postgresql import postmaster
from corolistener.integrations.postgresql.contract import Failure, say
from corolistener.integrations.postgresql.directory import Directory


def demote(data: Directory) -> None:
    """Stop a primary, and restart it as a standby. The next master waits for this verb, so a failed start is no failure."""
    if postmaster.running(data) is not None and not postmaster.writable(data):
        return
    postmaster.stop(data)
    if data.version:
        try:
            postmaster.start(data, within_s=3)
        except Failure as error:
            say(str(error))


def kill(data: Directory) -> None:
    postmaster.kill(data)
