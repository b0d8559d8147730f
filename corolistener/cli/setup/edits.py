"""Applies a command's own edit of corosync.conf to all nodes, also if a takeover changes the file at the same time."""

import base64
import time
from collections.abc import Callable
from typing import Any

from corolistener.answers.changes import Changed
from corolistener.cli.common import session, waiting
from corolistener.confchange.apply import strip_file_position
from corolistener.errors import RequestRefused
from corolistener.host.corosync_conf import Versions

AGAIN_S = 25.0
"""For how many seconds an edit is retried."""
TAKEOVER = ("busy", "master-changed")
"""The codes of refusals that end when the new master has settled."""

Send = Callable[[str | None, str, dict[str, Any]], Changed]


def apply_on_all_nodes(config: str | None, edit: Callable[[bytes], bytes], send: Send = session.request) -> Changed:
    """Push the result of `edit`, which gets the current file. Return the daemon's answer.

    The master refuses a file that is based on an outdated version. The edit is then applied to the newer file. `edit` must be
    idempotent, because the next master may complete a change that was reported as failed.
    Raises RequestRefused, ConfigError, ClientError.
    """
    file = Versions(session.load_settings(config).cluster.corosync_conf)
    end = time.monotonic() + AGAIN_S
    while True:
        base, text = file.load()
        edited = edit(text)
        try:
            return send(config, "config-push", {"text": base64.b64encode(edited).decode()})
        except RequestRefused as refused:
            overtaken = refused.code == "refused" and file.read_current_version().id.version > base.id.version
            if not (overtaken or refused.code in TAKEOVER) or time.monotonic() >= end:
                raise RequestRefused(refused.code, strip_file_position(refused.why)) from None
        time.sleep(waiting.POLL_S)
