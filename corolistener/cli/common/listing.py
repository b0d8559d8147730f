"""`corolistener -l`: lists the nodes, the master and the priorities. Must be as fast as corosync's own tools.

Most of the run time is spent on Python imports. The daemon therefore sends a preformatted table, and the common case imports
only `_socket`, the C part of the standard `socket` module. Other modules are imported on demand: for --json, during a panic,
without quorum, and to query corosync if no daemon is running.
"""

import posix
import sys

from corolistener.cli.common import run_directory
from corolistener.errors import ConfigError, CorolistenerError

TYPE_CHECKING = False  # defined here, because importing typing takes longer than querying the daemon
if TYPE_CHECKING:
    from typing import NoReturn

    from corolistener.cli.common.outputs import Listing

PATIENCE_S = 2.0
"""Seconds to wait for the daemon's status before asking corosync instead."""
QUICK_S = 0.5
"""Seconds to wait for the daemon's preformatted node table before falling back to a normal status request."""
REQUEST = b'\0\0\0\x2e{"id":1,"verb":"status","args":{"table":true}}'
HEAD = b'{"id":1,"ok":{"table":"'
TAIL = b'"}}'
"""The encoded request for the preformatted node table. HEAD and TAIL are the bytes that surround the table in the daemon's
answer. A test checks that these constants match wire/control."""
PIECE = 1 << 16


def parse_options(words: list[str]) -> tuple[bool, str | None] | None:
    """Parse a `-l` command line without argparse. Return the --json flag and the --config path (None if not given).

    Return None if there are other arguments. The caller must then use argparse.
    """
    as_json = False
    config = None
    rest = list(words)
    while rest:
        word = rest.pop(0)
        if word == "--json":
            as_json = True
        elif word == "--config" and rest:
            config = rest.pop(0)
        elif word.startswith("--config="):
            config = word.partition("=")[2]
        elif word not in ("-l", "--list"):
            return None
    return as_json, config


def run(as_json: bool, config: str | None) -> int:
    """Print the list. Returns the exit status: 1 if neither daemon nor corosync can be reached, 78 for invalid settings."""
    try:
        directory = _find_run_directory(config)
        text = ("" if as_json else _fetch_preformatted_table(directory)) or _fetch_and_format_list(directory, as_json)
    except CorolistenerError as error:
        print(f"corolistener: {error}", file=sys.stderr)
        return 78 if isinstance(error, ConfigError) else 1
    try:
        print(text, end="", flush=True)
    except BrokenPipeError:  # the process that reads our output has closed the pipe
        discard_output()
    except OSError as error:
        discard_output()
        print(f"corolistener: standard output: {error.strerror or error}", file=sys.stderr)
        return 1
    return 0


def _find_run_directory(config: str | None) -> str:
    """Return the daemon's run directory.

    If the settings file is invalid, look for a daemon that still runs with the last good settings. Raises ConfigError if no
    such daemon answers.
    """
    try:
        return run_directory.read_from_settings(config)
    except ConfigError:
        run_site_setup()
        from corolistener.cli.common import session

        with session.open_reader(config) as daemon:
            return daemon.path.rpartition("/")[0]


def exit_at_once(status: int) -> "NoReturn":
    """Exit immediately. This skips the interpreter's cleanup, which takes longer than querying the daemon."""
    posix._exit(status)


def discard_output() -> None:
    """Redirect stdout to /dev/null, so that the interpreter does not retry the failed output when it exits."""
    posix.dup2(posix.open("/dev/null", posix.O_WRONLY), sys.stdout.fileno())


def _fetch_preformatted_table(directory: str) -> str:
    """Fetch the preformatted node table from the daemon whose sockets are in `directory`.

    Return "" if the table is not available. The caller must then format the table itself.
    """
    import _socket

    answer = b""
    try:
        daemon = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM)
        daemon.settimeout(QUICK_S)
        daemon.connect(f"{directory}/{'client' if posix.geteuid() else 'admin'}")
        daemon.sendall(REQUEST)
        while len(answer) < 4 or len(answer) < 4 + int.from_bytes(answer[:4], "big"):
            piece = daemon.recv(PIECE)
            if not piece:
                return ""
            answer += piece
    except OSError:
        return ""
    body = answer[4:]
    text = body[len(HEAD) : -len(TAIL)].replace(b"\\n", b"\n")
    plain = body.startswith(HEAD) and body.endswith(TAIL) and b"\\" not in text
    return text.decode() if plain else ""


def _fetch_and_format_list(directory: str, as_json: bool) -> str:
    """Fetch the status and format the node list locally. Raises CorolistenerError if neither daemon nor corosync answers."""
    status = _fetch_status(directory, as_json)
    if status["source"] == "daemon" and (status["panic"] or not status["quorate"]):
        from corolistener.cli.common.printing import make_printable
        from corolistener.text import render

        for line in render.leading_warnings(status):
            print(f"corolistener: {make_printable(line)}", file=sys.stderr)
    if as_json:
        import json

        return json.dumps(status, indent=2) + "\n"
    from corolistener.wire.listing import format_table

    return format_table(status["nodes"])


def _fetch_status(directory: str, as_json: bool) -> "Listing":
    """Return the daemon's status, or corosync's data if the daemon does not answer.

    Raises CorolistenerError if neither can be reached.
    """
    try:
        if not posix.access(f"{directory}/client", posix.F_OK):
            raise CorolistenerError(f"no daemon at {directory}/client")
        run_site_setup()
        from corolistener.client.session import connect_to_read

        with connect_to_read(directory, PATIENCE_S) as daemon:
            return {"source": "daemon", **daemon.status()}
    except CorolistenerError as error:
        try:
            import _cffi_backend  # noqa: F401
        except ImportError:  # it is installed elsewhere than this package
            run_site_setup()
        from corolistener.cli.common.list_from_corosync import status_from_corosync, with_all_keys

        status = status_from_corosync(str(error))
        return with_all_keys(status) if as_json else status


def run_site_setup() -> None:
    """Run Python's `site` setup, if it was skipped, so that installed packages can be imported.

    scripts/corolistener skips this setup to start faster, because `-l` needs no installed packages.
    """
    if sys.flags.no_site and "site" not in sys.modules:
        import site

        site.main()
