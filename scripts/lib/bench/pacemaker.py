"""Pacemaker on nodes of the lab, from the packages that `scripts/setup peers` has extracted."""

import os
import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path
from xml.sax.saxutils import quoteattr

from lab.agents import PASSWORD, PROGRAM, SOCKET
from lab.cluster import CHECKOUT, CLOUD_IP, Node, wait_for

FILES = CHECKOUT / ".peers"
UNIT = "pacemaker"
ID = 64189
USERS = {"/etc/passwd": f"hacluster:x:{ID}:{ID}::/var/lib/pacemaker:/usr/sbin/nologin\n", "/etc/group": f"haclient:x:{ID}:\n"}
DIRECTORIES = ("/var/lib/pacemaker", *(f"/var/lib/pacemaker/{each}" for each in ("cib", "pengine", "cores", "blackbox")))
LOG = "/var/log/pacemaker.log"
ENVIRONMENT = {"PCMK_logfile": "none", "PCMK_logfacility": "none"}
# A Pacemaker that panics writes to sysrq-trigger. No namespace confines that file: it would reset the real machine.
MOUNTS = f"""
mount --bind /dev/null /proc/sysrq-trigger 2>/dev/null || [ ! -e /proc/sysrq-trigger ]
mkdir -p /run/lab/usr/sbin /run/resource-agents
ln -s {PROGRAM} {SOCKET} /run/lab/usr/sbin
mount -t overlay -o lowerdir=/run/lab/usr:"$0"/usr:/usr peers /usr
"""
NO_SYSRQ = "echo 1 >/run/sysrq; [ ! -e /proc/sys/kernel/sysrq ] || mount --bind /run/sysrq /proc/sys/kernel/sysrq"
"""sbd would change this setting of the real machine."""
HARMLESS_SBD = ("-w", "/dev/null", "-Z", "-Z")
"""No watchdog device, and an exit instead of a reset."""
SBD_ENVIRONMENT = ("SBD_PACEMAKER=yes", "SBD_MOVE_TO_ROOT_CGROUP=no", "SBD_SYNC_RESOURCE_STARTUP=no")
SBD_WATCHDOG_S = 5
"""sbd's default."""
SELF_FENCING_S = 2 * SBD_WATCHDOG_S
"""stonith-watchdog-timeout, as Pacemaker computes it if it is left to choose."""
PROPERTIES = {
    "transition-delay": "0s",
    "batch-limit": "-1",
    "load-threshold": "10000%",
    "pe-input-series-max": "0",
    "pe-warn-series-max": "0",
    "pe-error-series-max": "0",
    "dc-deadtime": "2s",
    "startup-fencing": "false",
    "stonith-action": "off",
}
"""No delay, no throttling under load, and no files of the scheduler. The last three only concern the lab's start and agent."""
CIB = """\
<cib validate-with="pacemaker-3.9" admin_epoch="0" epoch="1" num_updates="0"><configuration>
<crm_config><cluster_property_set id="cib-bootstrap-options">{properties}</cluster_property_set></crm_config>
<nodes>{nodes}</nodes>
<resources>{resources}</resources>
<constraints>{constraints}</constraints>
<op_defaults><meta_attributes id="operations"><nvpair id="timeout" name="timeout" value="90s"/></meta_attributes></op_defaults>
</configuration><status/></cib>
"""
"""The timeout is VirtualDomain's advice for a start and a stop. Pacemaker's 20 s are too short for a busy machine."""
PRIMITIVE = """\
<primitive id="{name}" {agent}><instance_attributes id="{name}-options">{options}</instance_attributes>
<operations><op id="{name}-monitor" name="monitor" interval="{every_s}s"/></operations></primitive>
"""


def fetch() -> str:
    """Fetch the peers' packages if they are missing. Returns in one line why that failed, or ''."""
    failed = subprocess.run([CHECKOUT / "scripts/setup", "peers"], stdout=sys.stderr, check=False).returncode
    return "no Pacemaker and keepalived, because `scripts/setup peers` has failed" if failed else ""


def version(package: str) -> str:
    """Return the upstream version of one of the peers' packages."""
    listed = dict(line.split() for line in (FILES / "versions").read_text().splitlines())
    return listed[package].rpartition(":")[2].partition("-")[0]


def mount(node: Node) -> None:
    """Add the peers' programs and the lab's fence agent to the node's /usr, until its power is lost."""
    node.run(["sh", "-ec", MOUNTS, str(FILES)])


def address() -> str:
    """Return the resource of the floating address."""
    options = {"ip": CLOUD_IP, "cidr_netmask": "24", "nic": "vmbr0"}
    return _primitive("it", 'class="ocf" provider="heartbeat" type="IPaddr2"', options, 10)


def vm(name: str, definition: str) -> str:
    """Return the resource of a VM with this file as its definition."""
    options = {"config": definition, "hypervisor": "qemu:///system", "force_stop": "true"}
    options |= {"autoset_utilization_cpu": "false", "autoset_utilization_host_memory": "false"}
    options |= {"autoset_utilization_hv_memory": "false"}
    return _primitive(name, 'class="ocf" provider="heartbeat" type="VirtualDomain"', options, 10)


def fence_agent(nodes: Sequence[Node]) -> str:
    """Return the resource of the lab's fence agent."""
    switch = {"passwd": PASSWORD, "pcmk_host_argument": "plug", "pcmk_host_check": "static-list"}
    switch["pcmk_host_list"] = " ".join(node.name for node in nodes)
    return _primitive("switch", 'class="stonith" type="fence_lab"', switch, 60)


def _primitive(name: str, agent: str, options: dict[str, str], every_s: int) -> str:
    return PRIMITIVE.format(name=name, agent=agent, options=_pairs(name, options), every_s=every_s)


def _pairs(owner: str, values: dict[str, str]) -> str:
    return "".join(f'<nvpair id="{owner}-{key}" name="{key}" value={quoteattr(value)}/>' for key, value in values.items())


def install(nodes: Sequence[Node], resources: str, homes: Mapping[str, Node], diskless_sbd: bool = False) -> None:
    """Write the configuration. A resource prefers its node in `homes`, then the first. A fence agent prefers the first."""
    fenced = 'class="stonith"' in resources
    properties = {**PROPERTIES, "stonith-enabled": str(fenced or diskless_sbd).lower()}
    if diskless_sbd:
        properties["stonith-watchdog-timeout"] = f"{SELF_FENCING_S}s"
    wishes = [(name, home, 100) for name, home in homes.items()]
    wishes += [(name, nodes[0], 50) for name in homes]
    if fenced:
        wishes.append(("switch", nodes[0], 100))
    cib = CIB.format(
        properties=_pairs("cib-bootstrap-options", properties),
        nodes="".join(f'<node id="{node.nodeid}" uname="{node.name}"/>' for node in nodes),
        resources=resources,
        constraints="".join(
            f'<rsc_location id="{name}-{node.name}" rsc="{name}" node="{node.name}" score="{score}"/>'
            for name, node, score in wishes
        ),
    )
    for node in nodes:
        for file, line in USERS.items():
            path = node.path(file)
            text = (Path(file) if path.is_symlink() else path).read_text()
            path.unlink()
            path.write_text(line + text)
        if node.path(DIRECTORIES[0]).is_symlink():  # this machine has a Pacemaker of its own
            node.path(DIRECTORIES[0]).unlink()
        for directory in DIRECTORIES:
            node.path(directory).mkdir()
        node.path(stored := "/var/lib/pacemaker/cib/cib.xml").write_text(cib)
        for each in (*DIRECTORIES, stored):
            os.chown(node.path(each), ID, ID)


def start(node: Node, diskless_sbd: bool = False) -> None:
    """Start corosync and Pacemaker on a node that was just powered on."""
    mount(node)
    node.start_corosync(wait=True)
    environment = dict(ENVIRONMENT)
    if diskless_sbd:
        _run_sbd(node, "-1", str(SBD_WATCHDOG_S))
        # Pacemaker's unit reads sbd's settings too.
        environment["SBD_WATCHDOG_TIMEOUT"] = str(SBD_WATCHDOG_S)
        environment["SBD_SYNC_RESOURCE_STARTUP"] = "no"
        environment["PCMK_logfile"] = LOG
    node.start(UNIT, ["pacemakerd"], env=environment)


def start_sbd(nodes: Sequence[Node], device: str) -> None:
    """Format the shared disk for sbd, and let sbd watch it, Pacemaker and corosync on each node."""
    nodes[0].run(["sbd", "-d", device, "create"])
    for node in nodes:
        _run_sbd(node, "-d", device)


def _run_sbd(node: Node, *options: str) -> None:
    """sbd gets a session of its own: if real-time priority is denied, it raises the priority of its whole process group."""
    node.run(["sh", "-ec", NO_SYSRQ])
    sbd = ["sbd", *HARMLESS_SBD, *options, "-n", node.name, "-p", "/run/sbd.pid", "watch"]
    node.run(["setsid", "--wait", "env", *SBD_ENVIRONMENT, *sbd])


def self_fencings(nodes: Sequence[Node], target: Node) -> list[int]:
    """Return when the waits for a node's watchdog ended, wall clock in ns. The fencing history has only whole seconds."""
    text = "".join(node.path(LOG).read_text() for node in nodes)
    found = re.findall(rf"(?m)^(\w+ +\d+ [\d:.]+) .* Self-fencing \(\w+\) by {target.name} .* assumed complete", text)
    times = [datetime.strptime(f"{datetime.now().year} {each}", "%Y %b %d %H:%M:%S.%f") for each in found]
    return [int(each.timestamp() * 1e9) for each in times]


def start_all(nodes: Sequence[Node], diskless_sbd: bool = False) -> None:
    """Start a new cluster so that its last node is not the coordinator (DC), which is elected by age."""
    for node in nodes[:-1]:
        start(node, diskless_sbd)
    wait_for(lambda: idle(nodes[0]), "Pacemaker has a DC", every=0.2)
    start(nodes[-1], diskless_sbd)


def idle(node: Node) -> str:
    """Return the name of the DC if it has nothing to do, or ''."""
    leader = node.run(["crmadmin", "--quiet", "--timeout=1s", "--dc_lookup"], check=False).stdout.strip()
    if not leader:
        return ""
    state = node.run(["crmadmin", "--quiet", "--timeout=1s", "--status", leader], check=False)
    return leader if "S_IDLE" in state.stdout + state.stderr else ""
