"""Loses the last answer of a migration on a rack, with the program of lab/vms/last_answer."""

import contextlib
import shlex
from pathlib import Path

from lab.vms import last_answer
from lab.vms.test_last_answer import URI

LIMIT_S = 240


def route_migrations_through_relay(rack):
    node = rack.nodes[0]
    if str(last_answer.PORT) not in node.sh("corolistener settings get vms.migrate_uri"):
        node.sh(f"""corolistener settings set 'vms.migrate_uri="{URI}"'""")
        node.sh("corolistener settings restart")


@contextlib.contextmanager
def relaying(rack, target, hold_s):
    """The target keeps the last answer for `hold_s`, and then drops the connection. Yields a wait for that answer."""
    target.write("/run/relay.py", Path(last_answer.__file__).read_text())
    commands = shlex.join(["true", f"touch /run/answered; sleep {hold_s}"])
    target.sh(f"rm -f /run/answered; systemd-run --collect --unit relay python3 /run/relay.py {commands}")
    rack.wait_for(lambda: target.succeeds(f"ss -ltn | grep :{last_answer.PORT}"), "the relay listens", LIMIT_S)
    yield lambda: rack.wait_for(lambda: target.succeeds("test -e /run/answered"), "the target has answered", LIMIT_S, 0.2)
    target.succeeds("systemctl stop relay")
