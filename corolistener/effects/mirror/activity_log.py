"""Enlarges the activity log of a mirror that an earlier release has attached.

DRBD holds new requests back, waits for the open ones, and replaces the log by an empty one. The peer is not involved.

A fraction of a second remains between the last listing and the call, once for each mirror and host. If the peer is lost and a
write gets stuck just then, the host's mirrors can stay frozen until the host is reset. No write is lost.
"""

from corolistener.effects.mirror import latency, names, pace
from corolistener.effects.mirror.listing import Resource
from corolistener.effects.mirror.resource_file import LOG_EXTENTS
from corolistener.effects.mirror.tools import Tools
from corolistener.effects.mirror.watch import Watch


def may_be_emptied(state: Resource) -> bool:
    """Return whether the log covers no difference between the copies.

    DRBD does not store its bitmap when it empties the log. After a crash, the resync would miss those differences.
    """
    return state.is_whole and not (state.frozen or state.verifying or state.behind)


async def find_large_logs(tools: Tools, mirrors: set[str]) -> set[str]:
    """Return those of the mirrors whose log is large already. Raises EffectError."""
    shown = pace.parse_options(await tools.run("drbdsetup", "show", "all", "--show-defaults"))
    large = {resource for resource, options in shown.items() if options.log_extents >= LOG_EXTENTS}
    return {name for name in mirrors if names.drbd_resource(name) in large}


async def enlarge_if_safe(tools: Tools, watch: Watch, name: str) -> None:
    """Enlarge the log, unless a request may be stuck. Raises EffectError and OSError.

    DRBD waits for the open requests with the lock that every listing needs. A request for a dead peer ends only with a permit,
    and the permit needs a listing. So either no request may be open, or the peer must just have acknowledged a write.
    """
    slot = watch.records[name].slot
    before = latency.read_counters(names.device(slot))
    await watch.await_fresh_listing()
    state = watch.resource_state(name)
    has_ended_a_write = latency.read_counters(names.device(slot)).write_ms > before.write_ms
    if may_be_emptied(state) and (has_ended_a_write or not state.requests_wait):
        await tools.run("drbdsetup", "disk-options", str(names.drbd_minor(slot)), f"--al-extents={LOG_EXTENTS}")
