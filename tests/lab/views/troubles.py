"""Everyday troubles of the README's pair. db runs on n1, which is master. web runs on n2, which has the trouble.

Each function causes its trouble, yields, and repairs it. Its decorator says what is true meanwhile.
"""

import contextlib
import signal
from collections.abc import Callable, Iterator
from typing import NamedTuple

from lab import guest, pairs
from lab.disk import Manner
from lab.hypervisor import domain_xml, give
from lab.machine import SHARED, tell
from lab.node import Node
from lab.sites import LIMIT_S
from lab.stories import noted, status
from lab.vm_stories import Vms
from lab.waiting import wait_for

HOMES = {"db": 1, "web": 2}
LOCAL = "/var/lib/libvirt/images"
LOCAL_DISK = f"{LOCAL}/shop.img"
CARD = "<interface type='bridge'><source bridge='br0'/><model type='virtio'/><rom enabled='no'/></interface>"
SILENT_SERVER = f"""
exec 3<>/dev/fuse
mount -i -c -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other,default_permissions nas {SHARED}
exec sleep infinity
"""
"""Covers the share with a mount that never answers. With `default_permissions`, a signal ends each wait, as with NFS."""


class Truth(NamedTuple):
    """What the views must agree with. The judge reads from the machines where VMs run, which hosts are on, and the quorum.

    - `fails_over`, `moves`: the running VMs that would come to the other host if theirs were lost, or drained.
    - `unprotected`: the running VMs that the cluster does not manage.
    - `cause`: a pattern that `status`, `check`, `top` and the page must show. `why node n2` must show it if `of_node`, and
      `why vm` and `vm show` if `of_vm`.
    - `vm`: the VM about which `why vm` and `vm show` are asked.
    - `blind`: the nodes that cannot read the heartbeat disk. They may doubt a failover that would succeed.
    """

    fails_over: set[str]
    moves: set[str]
    unprotected: frozenset[str] | set[str] = frozenset()
    cause: str = ""
    of_node: bool = False
    of_vm: bool = False
    vm: str = "web"
    blind: tuple[str, ...] = ()


class Trouble(NamedTuple):
    story: Callable[[Vms, Node, Node], contextlib.AbstractContextManager[None]]
    truth: Truth


TROUBLES: dict[str, Trouble] = {}
BOTH = {"db", "web"}
NONE: set[str] = set()


def trouble(**truth):
    """Add a function to TROUBLES."""

    def add(story) -> None:
        TROUBLES[story.__name__] = Trouble(contextlib.contextmanager(story), Truth(**truth))

    return add


@trouble(fails_over=BOTH, moves=BOTH)
def none(made, n1, n2):
    yield


@trouble(fails_over=BOTH, moves=BOTH, unprotected={"shop"}, cause="shop.*(not protected|not managed)", of_vm=True, vm="shop")
def local_disk(made, n1, n2):
    with shop(n2, domain_xml("shop", make_local_image(n2))):
        yield


@trouble(fails_over=BOTH, moves=BOTH, unprotected={"shop"}, cause="shop.*(not protected|not managed)", of_vm=True, vm="shop")
def local_backing_file(made, n1, n2):
    overlay = f"{SHARED}/shop.qcow2"
    n2.run(["qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", make_local_image(n2), overlay])
    with shop(n2, domain_xml("shop", overlay).replace("type='raw'", "type='qcow2'")):
        yield
    n2.run(["rm", overlay])


@trouble(fails_over=BOTH, moves=BOTH, cause=LOCAL_DISK, of_vm=True, vm="shop")
def local_disk_gone(made, n1, n2):
    with shop(n2, domain_xml("shop")):
        made.cared_for("shop")
        n2.hypervisor.virsh("attach-disk", "shop", make_local_image(n2), "vdb", "--persistent")
        wait_for(lambda: LOCAL_DISK in n1.cli("vm", "show", "shop").stdout, "the cluster knows of the disk", every=0.5)
        n2.path(LOCAL_DISK).unlink()
        tell(n2.hypervisor.processes()["shop"], signal.SIGKILL)
        wait_for(lambda: noted(n2, "vm-failed", vm="shop"), "shop has failed to start", every=0.5)
        yield


@trouble(fails_over={"web"}, moves=NONE, cause="libvirt", of_node=True, of_vm=True)
def libvirtd_down(made, n1, n2):
    n2.hypervisor.stop()
    yield
    n2.hypervisor.start(supervised=True)


@trouble(fails_over={"web"}, moves=NONE, cause="libvirt", of_node=True, of_vm=True)
def libvirtd_hangs(made, n1, n2):
    n2.hypervisor.pause()
    yield
    n2.hypervisor.resume()


@trouble(fails_over=BOTH, moves=BOTH, cause="br0", of_node=True, vm="shop")
def bridge_loses_its_card(made, n1, n2):
    with shop_on_a_bridge(made):
        n2.ip("link set eth1 nomaster")
        yield


@trouble(fails_over=BOTH, moves=BOTH, cause="br0", of_node=True, vm="shop")
def bridge_without_card_after_a_restart(made, n1, n2):
    with shop_on_a_bridge(made):
        n2.ip("link set eth1 nomaster")
        restart_daemon(n2)
        yield


@trouble(fails_over={"web"}, moves={"web"}, unprotected={"shop"}, cause="maintenance", of_node=True, vm="shop")
def maintenance_beside_an_unprotected_vm(made, n1, n2):
    with shop(n1, domain_xml("shop", make_local_image(n1))):
        n1.cli("maintenance", "n2", "on")
        yield
        n1.cli("maintenance", "n2", "off")


@trouble(fails_over=NONE, moves=NONE, cause="hangs", of_node=True, of_vm=True)
def share_hangs_for_both(made, n1, n2):
    with hanging_share(made, n1, n2):
        yield


@trouble(fails_over={"web"}, moves={"web"}, cause="hangs", of_node=True, of_vm=True, blind=("n2",))
def share_hangs_for_one(made, n1, n2):
    with hanging_share(made, n2):
        wait_for(lambda: "n2 takes no VMs" in n1.cli("status").stdout, "n1 has drawn all conclusions", every=1)
        yield


@trouble(fails_over=NONE, moves=NONE, cause="n2 is lost|lost node|no proof yet", of_node=True, of_vm=True)
def dead_host_during_the_failover(made, n1, n2):
    with dead(made, n2):
        yield


@trouble(fails_over=NONE, moves=NONE, cause="n2 is (lost|off|down|fenced)")
def dead_host_after_the_failover(made, n1, n2):
    with dead(made, n2):
        made.runs_on("web", n1, limit=LIMIT_S)
        yield


@trouble(fails_over=NONE, moves=NONE, cause="n2 is (lost|off|down|fenced)")
def dead_host_and_a_changed_setting(made, n1, n2):
    with dead(made, n2):
        made.runs_on("web", n1, limit=LIMIT_S)
        n1.cli("settings", "set", "vms.max_per_node=9")
        wait_for(lambda: "to apply vms.max_per_node" in n1.cli("settings", "show").stdout, "a restart is due", every=0.5)
        yield
        n1.cli("settings", "unset", "vms.max_per_node")


# -- what the troubles share


def make_local_image(node: Node) -> str:
    """Put an image where Cockpit puts it by default. Return its path."""
    node.path(LOCAL).mkdir(exist_ok=True)
    node.path(LOCAL_DISK).write_bytes(guest.image())
    give(node.path(LOCAL_DISK))
    return LOCAL_DISK


@contextlib.contextmanager
def shop(node: Node, xml: str) -> Iterator[None]:
    """Run a third VM on this node."""
    node.hypervisor.define("shop", xml)
    node.hypervisor.virsh("start", "shop")
    wait_for(lambda: "shop" in node.cli("vm", "list", "--names").stdout, "the daemon has seen shop", every=0.5)
    yield
    node.cli("vm", "set", "shop", "--manage", "no", check=False)
    node.hypervisor.ask("destroy", "shop")
    node.hypervisor.virsh("undefine", "shop")


@contextlib.contextmanager
def shop_on_a_bridge(made: Vms) -> Iterator[None]:
    """Give each host the bridge br0 with the card eth1, and run shop on that of n1."""
    cluster = made.cluster
    for node in cluster.nodes:
        cluster.ip(f"link add g{node.name} type veth peer name eth1 netns {node.init.pid}", f"link set g{node.name} up")
        node.ip("link add br0 type bridge forward_delay 0", "link set eth1 master br0 up", "link set br0 up")
    xml = domain_xml("shop").replace("</devices>", f"{CARD}</devices>")
    with shop(made.node(1), xml):
        made.cared_for("shop")
        wait_for(lambda: pairs.survivable(made.node(1), made.node(1)), "shop could fail over", every=1)
        yield
    for node in cluster.nodes:
        node.ip("link del br0", "link del eth1")


@contextlib.contextmanager
def hanging_share(made: Vms, *nodes: Node) -> Iterator[None]:
    """Let the share hang on these nodes, and with it the heartbeat disk, which `init` puts there."""
    for node in nodes:
        node.start("nas", ["sh", "-ec", SILENT_SERVER])
    made.cluster.disk.set(Manner.HANGS, *nodes)
    yield
    for node in nodes:
        node.run(["umount", "-i", "-c", "--lazy", SHARED])
        node.stop("nas")
    made.cluster.disk.set(Manner.WORKS, *nodes)


@contextlib.contextmanager
def dead(made: Vms, node: Node) -> Iterator[None]:
    """Cut a host's power, and wait until the other one has the quorum alone."""
    node.power_off()
    made.cluster.wait_quorate()
    yield
    made.power.switch_on(node)


def restart_daemon(node: Node) -> None:
    before = len(noted(node, "hypervisor-connected"))
    node.kill_daemon()
    wait_for(lambda: len(noted(node, "hypervisor-connected")) > before, f"{node.name} has a new daemon", every=0.3)


def await_health(made: Vms) -> None:
    """Wait until both nodes report no problem, and each VM runs on its home. Migrate a VM that has failed over."""

    def is_healthy(node: Node) -> bool:
        seen = status(node)
        return seen.get("tolerance", {}).get("any") and not seen["vms"]["unprotected"] and not _serious_problems(seen)

    wait_for(lambda: all(map(is_healthy, made.cluster.nodes)), "the pair is healthy", LIMIT_S, every=0.5)
    for vm, home in HOMES.items():
        if vm not in made.node(home).hypervisor.processes():
            made.node(1).cli("vm", "migrate", vm, "--to", made.node(home).name)


def _serious_problems(seen: dict) -> list[str]:
    return [each["code"] for each in seen["problems"] if each["level"] != "note"]
