"""Sets up the services for local programs: events, ports, barriers, the quorum device and notify.d."""

from collections.abc import Coroutine, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from corolistener.core.status.public_state import Outlook
from corolistener.daemon.control.sessions import Sessions
from corolistener.daemon.node.node import Node
from corolistener.daemon.process.clock import now
from corolistener.daemon.programs.barriers import Barriers
from corolistener.daemon.programs.notify import Notify
from corolistener.daemon.programs.port_ring import PortRing
from corolistener.daemon.programs.ports import Ports
from corolistener.daemon.programs.quorum_device import QuorumDevice
from corolistener.settings.schema import PATH
from corolistener.wire.control.arguments import Frame


class Services:
    """The services for local programs. They never change the core's state, and the core does not depend on them."""

    def __init__(self, node: Node, sessions: Sessions) -> None:
        self._node = node
        self._sessions = sessions
        self._outlook = Outlook()
        self._ring = PortRing(node.config.me, self._refresh_outlook, node.log.say)
        self._barriers = Barriers(sessions, self._ring)
        self._notify = Notify(Path(node.settings.path or PATH).absolute().with_name("notify.d"), node.log.say)
        Ports(sessions, self._ring)
        QuorumDevice(sessions)
        sessions.on_publish.append(self._notify.queue_event)
        node.turned.callbacks.append(self._refresh_outlook)

    def background_coroutines(self) -> dict[str, Coroutine[Any, Any, None]]:
        """Return the permanent background coroutines of these services, by name."""
        return {"ports": self._ring.keep_connected(), "notifying": self._notify.run()}

    def _refresh_outlook(self) -> Outlook:
        """Return the cluster state as local programs see it.

        If the state has changed, events are queued for later, so that sending them to subscribers does not delay a takeover.
        """
        old = self._outlook
        pump = self._node.pump
        new = self._node.core.outlook_for_clients(now(), old) if pump.broken is None else Outlook(version=old.version)
        if new != old:
            self._outlook = new
            self._ring.on_cluster_changed(new)
            self._ring.schedule_callback(partial(self._barriers.on_cluster_changed, old, new))
            for event in events_for_change(old, new):
                self._ring.schedule_callback(partial(self._sessions.publish_event, event))
        return new


def events_for_change(old: Outlook, new: Outlook) -> Iterator[Frame]:
    """Yield the events for subscribers (docs/reference/client.md)."""
    if (old.ring, old.quorate, old.members, old.disallowed) != (new.ring, new.quorate, new.members, new.disallowed):
        yield {
            "event": "STATECHANGE",
            "quorate": new.quorate,
            "generation": new.ring,
            "members": list(new.members),
            "joined": sorted(set(new.members) - set(old.members)),
            "left": sorted(set(old.members) - set(new.members)),
            "disallowed": list(new.disallowed),
        }
    if old.master != new.master:
        yield {"event": "MASTER", "node": new.master}
    if old.version != new.version:
        yield {"event": "CONFIG_UPDATE", "version": new.version}
