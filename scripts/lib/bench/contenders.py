"""The programs that `scripts/bench peers` compares. Each has three nodes of its own, and gets the same faults and observers.

n3 holds the address or the VM and suffers the faults, and n1 takes over. After every fault, n3 boots again and takes it back.
"""

import contextlib
import itertools
import os
import random
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from types import MappingProxyType
from typing import Any, NamedTuple

from lab.agents import Power
from lab.cluster import CLOUD_IP, FORMED, Cluster, Node, wait_for
from lab.hypervisor import domain_xml
from lab.machine import LIMIT_S, poll, stat, tell
from lab.stories import status

from bench import cost, pacemaker, stamps
from bench.sight import Sight
from bench.vm_scene import REST_S, VmWorld

PRIOS = (90, 80, 100)
CALM_S, AFTER_S = 0.3, 0.1
PHASE_S = 0.2
"""A fault comes up to this much later, at random, so that it falls into any phase of adverts and pings."""
KEEPALIVED = """\
global_defs {{
    vrrp_version 3
    vrrp_rt_priority 99
    vrrp_rlimit_rttime 1000000
    vrrp_no_swap
}}
vrrp_instance it {{
    interface vmbr0
    virtual_router_id 1
    priority {priority}
    advert_int {advert_s}
    virtual_ipaddress {{
        {address}/24
    }}
}}
"""
VRRP_PRIORITIES = (253, 100, 254)
"""A backup waits for three adverts and (256 - priority) / 256 of a fourth. So the heir has the highest possible priority."""


class Moved(NamedTuple):
    """The ns from a fault to the address on the heir, and to corosync's first news there (or 0)."""

    address: int
    news: int


class Contender:
    """Three nodes with a floating address. `unit`: the program's name in the lab; `timers`: corosync's, if it uses that."""

    unit: str
    service: Mapping[str, Any] = {"check_interval_s": 10}

    def __init__(self, name: str, **timers: Any) -> None:
        self.name, self.ring = name, bool(timers)
        settings: dict[str, Any] = {"cluster": {"on_takeover": "keep"}, "service": self.service}
        self.cluster = Cluster(3, prios=PRIOS, settings=settings, **timers)
        self.heir, _, self.victim = self.cluster.nodes
        self._pids: tuple[int | None, int | None] = (None, None)

    def start(self, node: Node) -> None:
        """Start the programs of a node that was just powered on."""
        raise NotImplementedError

    def start_all(self) -> None:
        """Configure and start all nodes."""
        for node in self.cluster.nodes:
            self.start(node)

    def idle(self) -> bool:
        """Return whether the program has nothing left to do."""
        return True

    def calm(self) -> None:
        """Wait until only the victim has the address, and the cluster is at rest."""
        alone = [self.victim.nodeid]
        wait_for(lambda: self.cluster.holders() == alone and self.idle(), f"{self.name} is at rest", every=0.1)

    # -- faults

    def kill(self) -> None:
        """Kill every process of the victim."""
        tell(self.victim.init.pid, signal.SIGKILL)

    def cut(self) -> None:
        """Cut the victim's link."""
        self.victim.cut()

    def stop(self) -> None:
        """Send SIGTERM to the program, and after its end to corosync, as systemd does at a shutdown."""
        program, corosync = self._pids
        assert program is not None, f"{self.name} does not run"
        os.kill(program, signal.SIGTERM)
        if corosync is not None:
            poll(lambda: stat(program) is None, LIMIT_S, 0.0005)
            os.kill(corosync, signal.SIGTERM)

    def suffer(self, fault: Callable[["Contender"], None]) -> Moved:
        """Measure one takeover, and leave the victim powered off."""
        self._pids = self.victim.pid(self.unit), self.victim.pid("corosync")
        with Sight(self.cluster, self.heir, probed=self.ring) as sight:
            time.sleep(CALM_S + random.uniform(0, PHASE_S))
            began = time.time_ns()
            fault(self)
            held = wait_for(lambda: _first(sight.on(self.heir), stamps.held(CLOUD_IP), began), f"{self.name} takes over")
            time.sleep(AFTER_S)
            announced = _first(sight.wire(), stamps.announced(CLOUD_IP, self.heir.mac), began)
            ring = _first(sight.on(self.heir), self._without_victim, began)
        self.victim.power_off()
        news = min([ring, *self.told(began, "left", "view")])
        return Moved(*(at - began if at else 0 for at in (min(held, announced or held), news)))

    def told(self, since: int, *codes: str) -> list[int]:
        """Return the times at which the program on the heir has logged corosync's news of the fault, with these codes."""
        return []

    def restore(self) -> None:
        """Boot the victim."""
        self.victim.power_on()
        self.start(self.victim)

    def _without_victim(self, fact: stamps.Fact) -> bool:
        return fact["kind"] == "quorum" and self.victim.nodeid not in fact["nodes"]

    # -- at rest

    def pids(self, node: Node, unit: str) -> list[int]:
        """Return the main process of a unit and its descendants."""
        return cost.family(node, [node.pid(unit)])

    def rings(self) -> int:
        """Return how many rings corosync has formed on the heir."""
        return sum(1 for line in self.heir.output("corosync").splitlines() if FORMED.search(line))

    @contextlib.contextmanager
    def watched(self) -> Iterator[Callable[[], int]]:
        """Provide a function that returns how often another node than the victim has taken the address since now."""
        with Sight(self.cluster, *(others := self.cluster.others(self.victim)), probed=False) as sight:
            yield lambda: sum(map(stamps.held(CLOUD_IP), itertools.chain(*map(sight.on, others))))


def _first(facts: list[stamps.Fact], wanted: stamps.Wanted, since: int) -> int:
    return stamps.first(facts, lambda fact: fact["wall"] >= since and wanted(fact)) or 0


class Corolistener(Contender):
    """corolistener. It keeps the priorities after a takeover, so that the victim becomes master again."""

    unit = "daemon"

    def start(self, node: Node) -> None:
        node.start_corosync(wait=True)
        node.start_daemon()

    def idle(self) -> bool:
        seen = status(self.victim)
        return seen.get("phase") == "settled" and sum(each["eligible"] for each in seen["nodes"]) == len(PRIOS)

    def told(self, since: int, *codes: str) -> list[int]:
        return [line.wall for line in stamps.lines(self.heir.log_text(), since) if line.code in codes]


class WithoutService(Corolistener):
    """corolistener with only the address, like its peers."""

    service: Mapping[str, Any] = {"hook": None, "unit": "none"}


class Pacemaker(Contender):
    """Pacemaker with IPaddr2. It does not fence, because corolistener does not wait for a proof either to move the address."""

    unit = pacemaker.UNIT

    def start(self, node: Node) -> None:
        pacemaker.start(node)

    def start_all(self) -> None:
        pacemaker.install(self.cluster.nodes, pacemaker.address(), {"it": self.victim})
        pacemaker.start_all(self.cluster.nodes)

    def idle(self) -> bool:
        return pacemaker.idle(self.heir) not in ("", self.victim.name)


class Keepalived(Contender):
    """keepalived with VRRP 3 and an advert every `advert_s` seconds."""

    unit = "keepalived"

    def __init__(self, name: str, advert_s: float) -> None:
        super().__init__(name)
        self.advert_s = advert_s

    def start(self, node: Node) -> None:
        pacemaker.mount(node)
        text = KEEPALIVED.format(priority=VRRP_PRIORITIES[node.nodeid - 1], advert_s=self.advert_s, address=CLOUD_IP)
        node.path(file := "/run/keepalived.conf").write_text(text)
        node.start(self.unit, ["keepalived", "--dont-fork", "--vrrp", "--log-console", "--no-syslog", "--use-file", file])


# -- a VM


class CorolistenerVms(VmWorld):
    """corolistener with a VM on n3."""

    def lose(self) -> int:
        """Kill n3, and restore the cluster. Returns the ns until its VM ran elsewhere."""
        rescue = self.rescued(1)
        self.back()
        return rescue.running[0] - rescue.killed


class PacemakerVms(VmWorld):
    """The same nodes, power switch and witness, with Pacemaker and VirtualDomain."""

    VM = "web"
    diskless_sbd = False
    """Whether sbd's watchdog replaces the fence agent."""

    def __init__(self, homes: Mapping[str, int] = MappingProxyType({VM: 3}), **options: Any) -> None:
        """`homes`: the VMs, each with the id of its node."""
        super().__init__(**options)
        self.homes = {name: self.node(nodeid) for name, nodeid in homes.items()}

    def up(self) -> "PacemakerVms":
        with contextlib.ExitStack() as stack:
            stack.enter_context(self.cluster)
            self.power = stack.enter_context(Power(self.cluster))
            self.witness = stack.enter_context(self.cluster.vm_witness())
            resources = "" if self.diskless_sbd else pacemaker.fence_agent(self.cluster.nodes)
            for name in self.homes:
                self.cluster.storage.create_image(name)
                definition = f"/etc/libvirt/{name}.xml"
                for node in self.cluster.nodes:
                    node.path(definition).write_text(domain_xml(name))
                resources += pacemaker.vm(name, definition)
            self.cluster.start_hypervisors()
            pacemaker.install(self.cluster.nodes, resources, self.homes, self.diskless_sbd)
            pacemaker.start_all(self.cluster.nodes, self.diskless_sbd)
            self._calm()
            self._stack = stack.pop_all()
        return self

    def _calm(self) -> None:
        n1, _, n3 = self.cluster.nodes
        for name, home in self.homes.items():
            self.runs_on(name, home)
        wait_for(lambda: pacemaker.idle(n1) not in ("", n3.name), "Pacemaker is at rest", every=0.1)

    def lose(self) -> int:
        """Kill n3, and restore the cluster. Returns the ns until its VM ran elsewhere."""
        n3, fenced = self.node(3), self.power.count("off", 3)
        began = self.kill(REST_S)
        (running,) = self.all_are([self.VM], "running", began, lambda name: name != n3.name)
        assert self.power.count("off", 3) > fenced, "Pacemaker has started the VM without fencing"
        n3.power_on()
        n3.hypervisor.start()
        pacemaker.start(n3)
        self._calm()
        return running - began
