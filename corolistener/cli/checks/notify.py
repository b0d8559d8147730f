"""Checks the notifications: whether the last delivery has failed, and whether their secrets are safe. Sends nothing."""

import os
from collections.abc import Iterator

from corolistener.cli.checks.findings import ERROR, OK, WARNING, Finding, Found
from corolistener.effects.store.last_words import read_words_file
from corolistener.history import outbox
from corolistener.ids import NodeId

TOPIC = "notify"


def check_channels(found: Found) -> Iterator[Finding]:
    """Report on each channel that has a receiver."""
    settings = found.settings
    notify = found.settings.notify
    failures = (
        outbox.load_kept_state(read_words_file(settings.paths.state, outbox.MEMORY)[0], 0).failures
        if notify.configured_channels()
        else {}
    )
    for channel in notify.configured_channels():
        if (failure := failures.get(channel)) is None:
            yield Finding(OK, TOPIC, f"{channel} is set, and no failure is recorded: `corolistener notify test` tries it")
            continue
        entry = found.facts.node(NodeId(failure.node)) if found.facts is not None else None
        who = entry.name if entry and entry.name else f"node {failure.node}"
        then = "is lost" if failure.final else "has failed"
        text = f"{channel}: a notification ({failure.topic}) {then} on {who}: {failure.why}"
        yield Finding(WARNING, TOPIC, f"{text}; `corolistener notify test` tries it again")
    if notify.ca_file and not os.path.isfile(notify.ca_file):
        yield Finding(ERROR, TOPIC, "ca_file: there is no such file", notify.ca_file)
    secret = {"notify.webhook", "notify.smtp_password"} & (settings.lines.keys() - set(settings.shared.keys))
    if secret and settings.path and os.stat(settings.path).st_mode & 0o077:
        yield Finding(WARNING, TOPIC, f"other users can read {' and '.join(sorted(secret))}: chmod 0600", settings.path)
