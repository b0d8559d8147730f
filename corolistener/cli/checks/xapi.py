"""Checks xapi mode: whether a start would accept xhad.conf, whether xapi is watched, and whether this host is protected."""

import os
from collections.abc import Iterator

from corolistener.answers.status import Status
from corolistener.cli.checks.findings import ERROR, NOTE, OK, WARNING, Finding, Found
from corolistener.core.model.xapi import LONGEST_MS
from corolistener.effects.xapi import xhad_conf
from corolistener.text import render

TOPIC = "xapi"


def check_config_files(found: Found) -> Iterator[Finding]:
    """Check the files that `[xapi]` names."""
    xapi = found.settings.xapi
    if xapi.config is None:
        return
    if not os.access(xapi.health_check, os.X_OK):
        yield Finding(WARNING, TOPIC, "health_check: no program is at this path, so xapi is not checked", xapi.health_check)
    if not os.access(xapi.restart[0], os.X_OK):
        yield Finding(WARNING, TOPIC, "restart: no program is at this path, so a failed xapi is not restarted", xapi.restart[0])
    if not os.path.exists(xapi.config):
        yield Finding(NOTE, TOPIC, "there is no such file yet: `xe pool-ha-enable` writes it", xapi.config)
        return
    try:
        pool = xhad_conf.load_pool(xapi.config, found.settings.cluster.corosync_conf)
    except xhad_conf.XapiError as error:
        yield Finding(ERROR, TOPIC, str(error))
    else:
        yield Finding(OK, TOPIC, f"{xapi.config}: its hosts ({len(pool.hosts)}) are the nodes of corosync.conf")
        yield from _check_watchdog_timeouts(found, pool.heartbeat_watchdog_s * 1000)


def _check_watchdog_timeouts(found: Found, wanted_ms: int) -> Iterator[Finding]:
    """Name the online hosts that an outage of the network resets sooner than xhad.conf says."""
    if "fencing.watchdog_timeout_ms" in found.settings.lines:
        text = "fencing.watchdog_timeout_ms chooses fast timers: a host may be fenced before xapi's timeout"
        yield Finding(NOTE, TOPIC, text, *found.settings.file_and_line_of("fencing.watchdog_timeout_ms"))
    elif found.status is not None and found.status.get("xapi") == "online":
        for row in found.status["nodes"]:
            if 0 < (row["watchdog_ms"] or 0) < min(wanted_ms, LONGEST_MS):
                text = f"the watchdog of node {row['id']} has {row['watchdog_ms']} ms, and xhad.conf asks for {wanted_ms} ms"
                yield Finding(WARNING, TOPIC, f"{text}: an outage resets it early; see its device, settings and version")


def host_stage_findings(status: Status) -> Iterator[Finding]:
    """Report what xapi has made of this host."""
    if "xapi" in status and status["xapi"] not in ("disarmed", "fencing"):  # the diagnosis reports these
        yield Finding(OK if status["xapi"] == "online" else NOTE, TOPIC, render.describe(render.XAPI, status["xapi"]))
