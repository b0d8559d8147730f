"""Ten VMs of a dead node: the time from the kill to the first instruction of the last VM, by QEMU's timestamps.

corolistener, its last release and the tuned Pacemaker have three nodes each, and take turns. All have the same timers of
corosync, and the lab's fence agent, which answers at once. corolistener has its default settings and libvirt's hook. Each
program starts five VMs on each survivor. A cluster has VMs only during its turn, so that its guests and monitors do not slow
the others down.
"""

from collections.abc import Iterator
from dataclasses import replace

from lab.texts import encrypted_conf
from lab.waiting import wait_for

from bench import defaults, pacemaker
from bench.contenders import CorolistenerVms, PacemakerVms
from bench.figures import Figure
from bench.headlines import ALL_RUN
from bench.peers import OURS, PACEMAKER, RELEASED, Match, Progress, against, each_of
from bench.stamps import MS
from bench.vm_scene import LIMIT_S, REST_S
from bench.vms import ORDINARY

COUNT = 10
EVEN = (COUNT // 2, COUNT // 2)


def lose_ten_vms(world: CorolistenerVms) -> float:
    """Kill n3, and restore the cluster. Returns the ms until the last VM ran elsewhere."""
    rescue = world.rescued(COUNT)
    world.back()
    assert rescue.spread == EVEN, f"the survivors got {rescue.spread} VMs"
    return (rescue.running[-1] - rescue.killed) / MS


class PacemakerWithTen(PacemakerVms):
    """Pacemaker with ten VMs on n3. Every second VM prefers n2 as its next node."""

    def __init__(self) -> None:
        homes = {f"vm{number}": 3 for number in range(COUNT)}
        super().__init__(homes, more={"conf": encrypted_conf}, **ORDINARY)

    def up(self) -> "PacemakerWithTen":
        super().up()
        for name in list(self.homes)[::2]:
            self.node(1).run(["cibadmin", "--modify", "--xml-text", f'<rsc_location id="{name}-n1" node="n2"/>'])
        self._stop_vms()
        return self

    def lose_ten_vms(self) -> float:
        """Start the VMs, kill n3, and restore the cluster. Returns the ms until the last VM ran elsewhere."""
        n1, n2, n3 = self.cluster.nodes
        self._set_role("Started")
        self._calm()
        fenced = self.power.count("off", 3)
        began = self.kill(REST_S)
        running = self.all_are(list(self.homes), "running", began, lambda name: name != n3.name)
        assert self.power.count("off", 3) > fenced, "Pacemaker has started the VMs without fencing"
        spread = (len(n1.hypervisor.processes()), len(n2.hypervisor.processes()))
        assert spread == EVEN, f"the survivors got {spread} VMs"
        self._stop_vms()
        n3.power_on()
        n3.hypervisor.start()
        pacemaker.start(n3)
        wait_for(lambda: self._is_online("n3") and pacemaker.idle(n1), "n3 has joined", LIMIT_S, 0.2)
        return (running[-1] - began) / MS

    def _is_online(self, name: str) -> bool:
        query = f"//node_state[@uname='{name}'][@join='member']/lrm"
        return not self.node(1).run(["cibadmin", "--query", "--xpath", query], check=False).returncode

    def _set_role(self, role: str) -> None:
        self.node(1).run(["crm_attribute", "--type", "rsc_defaults", "--name", "target-role", "--update", role])

    def _stop_vms(self) -> None:
        self._set_role("Stopped")
        wait_for(lambda: not any(node.hypervisor.processes() for node in self.on), "no VM is left", LIMIT_S, 0.2)
        wait_for(lambda: pacemaker.idle(self.node(1)), "Pacemaker is at rest", LIMIT_S, 0.2)


def figures(rounds: int, progress: Progress) -> Iterator[Figure]:
    """Measure the loss of a node with ten VMs."""
    match = Match(rounds, progress)
    with PacemakerWithTen() as theirs, defaults.ours() as current, defaults.ours(defaults.last_tree()) as released:
        steps = {OURS: lambda: lose_ten_vms(current), RELEASED: lambda: lose_ten_vms(released), PACEMAKER: theirs.lose_ten_vms}
        times = match.alternate(ALL_RUN, steps)
    yield from each_of(ALL_RUN, "ms", times)
    for ratio in against(PACEMAKER, ALL_RUN, times):
        yield replace(ratio, median=1.0)
    yield from against(RELEASED, ALL_RUN, times)
    match.check()
