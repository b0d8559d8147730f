"""Checks which version of the shared settings each node uses, and where a node's own file overrides them."""

import contextlib
import os
from collections.abc import Iterator

from corolistener.answers.changes import SharedSettings
from corolistener.cli.checks.findings import ERROR, OK, WARNING, Finding, Found
from corolistener.cli.checks.time_limits import local_timeout_s
from corolistener.client import connect_to_read
from corolistener.errors import CorolistenerError
from corolistener.settings.schema import PATH
from corolistener.text import settings_text

TOPIC = "settings"
LEVELS = {"overrides": OK, "away": OK, "restart": WARNING, "behind": WARNING}


def check_versions_and_overrides(found: Found) -> Iterator[Finding]:
    """Report this node's files, and what the members have reported. Another check reports a daemon that does not answer."""
    settings = found.settings
    shared = found.settings.shared
    if shared.id.sha256:
        yield Finding(OK, TOPIC, f"version {shared.id.version} of the shared settings", shared.path)
        if os.stat(shared.path).st_mode & 0o077:
            yield Finding(ERROR, TOPIC, "other users can read the shared settings: chmod 0600", shared.path)
    elif os.path.exists(shared.path) and not os.access(shared.path, os.R_OK):
        yield Finding(WARNING, TOPIC, "only root can read the shared settings, so the checks lack their values", shared.path)
    for key in shared.overridden:
        yield Finding(OK, TOPIC, f"overrides the shared {key}", *settings.file_and_line_of(key))
    if found.status is None:
        return
    with contextlib.suppress(CorolistenerError), connect_to_read(settings.paths.run, local_timeout_s()) as daemon:
        state: SharedSettings = daemon.request("settings-status", {})
        for topic, line in settings_text.node_remarks(state, settings.path or PATH):
            yield Finding(LEVELS[topic], TOPIC, line)
