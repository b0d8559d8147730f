"""The verbs `demote` and `kill`."""

from corolistener.integrations.postgresql import postmaster
from corolistener.integrations.postgresql.contract import Failure, log_line
from corolistener.integrations.postgresql.directory import Directory


def demote(data: Directory) -> None:
    """Stop a primary, and restart it as a standby. The next master waits for this verb, so a failed start is no failure."""
    if postmaster.find_running_server(data) is not None and not postmaster.accepts_writes(data):
        return
    postmaster.stop(data)
    if data.version:
        try:
            postmaster.start_as_standby(data, within_s=3)
        except Failure as error:
            log_line(str(error))


def kill(data: Directory) -> None:
    postmaster.kill(data)
