"""Story commands that play xapi, in a cluster made by `nodes N xapi` and `vms`."""

from corolistener.core.model.xapi import StateFile, XapiCall
from corolistener.ids import NodeId
from corolistener.sim.world.world import World
from corolistener.sim.world.xapi import Xapi


class XapiVerbs:
    """The commands of `Teller` (sim/runs/script) that concern xapi mode."""

    @property
    def w(self) -> World:
        raise NotImplementedError

    extra: list[str]

    def _xapi_and_hosts(self, names: tuple[str, ...] = ()) -> tuple[Xapi, list[NodeId]]:
        if self.w.xapi is None:
            raise ValueError("the cluster is not in xapi mode: nodes 3 xapi")
        return self.w.xapi, [NodeId(int(each.removeprefix("n"))) for each in names] or list(self.w.machines)

    def do_xapi(self, call: str, *names: str) -> None:
        """Make a call on these hosts, or on all. `init` writes a new state file."""
        xapi, nodes = self._xapi_and_hosts(names)
        if call == "init":
            xapi.initialize_pool()
        for node in nodes if call != "init" else ():
            xapi.make_call(node, XapiCall(call))

    def do_xapi_health(self, name: str, state: str) -> None:
        """Make the health check `fails`, `fails-once` (until a restart of xapi) or `works`."""
        xapi, (node,) = self._xapi_and_hosts((name,))
        xapi.sick[node] = self.w.heap.now, state == "fails-once"
        if state == "works":
            del xapi.sick[node]

    def do_state_file(self, state: str, *names: str) -> None:
        """Make the state file `lost` or `back` on these hosts, or `damaged`."""
        xapi, nodes = self._xapi_and_hosts(names)
        if state == "damaged":
            xapi.file = StateFile()
        else:
            xapi.cut = xapi.cut.union(nodes) if state == "lost" else xapi.cut.difference(nodes)

    def do_liveset(self) -> None:
        """Show each host's snapshot. For each host in it: Live, Master, Access, Corrupted, eXcluded."""
        xapi, nodes = self._xapi_and_hosts()
        for node in nodes:
            liveset = xapi.livesets.get(node)
            hosts = []
            for each in liveset.hosts if liveset is not None else ():
                flags = each.live, each.master, each.access, each.corrupted, each.excluded
                hosts.append(
                    f"n{each.node}=" + "".join(letter if on else "-" for letter, on in zip("LMACX", flags, strict=True))
                )
            self.extra.append(f"n{node}: " + ("absent" if liveset is None else " ".join(hosts) or "starting"))
