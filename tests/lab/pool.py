"""A scripted xapi: it runs the installed programs on real nodes as xapi does, and judges every answer to a query.

    with Pool(3) as pool:
        pool.enable()
        pool.node(3).power_off()
        pool.dead(pool.node(3))

Each query checks that it has not failed on a started host, that it shows at most one live master, and that a host which it
shows as dead is off or was stopped. A thread queries all hosts in turn for as long as the pool exists.

To try the stack by hand, give a settings file `[xapi] config`, `health_check` and `restart`, and `[fencing] watchdog = "off"`.
With corosync and the daemon running, and an xhad.conf whose <StateFile> is a block device or a file of 260 KiB:

    corolistener --config /srv/test/settings.toml xapi install --root /srv/test
    cd /srv/test/corolistener
    env -i PATH=/usr/bin:/bin ./ha_set_pool_state init     # on one host
    env -i PATH=/usr/bin:/bin ./ha_start_daemon            # on all hosts at the same time
    env -i PATH=/usr/bin:/bin ./ha_query_liveset

No test has a real dom0. These stand in for it: a seccomp filter that answers ENOSYS for system calls newer than Linux 4.19; a
check of the RPM's symbols against glibc 2.17; systemd 252 without the options that 219 lacks; Debian's rpm and corosync.
Also untried: corosync beside xapi's own clustering; a state file on tapdisk, multipath, NFS or XOSTOR; a change of a real
watchdog's timeout; more than three real hosts; a quorum device; a ring on IPv6. `scripts/bench xapi` measures a failover.
"""

import contextlib
import subprocess
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

from lab import liveset
from lab.agents import PASSWORD, Power, agent
from lab.cluster import Cluster, plain_conf
from lab.disk import SharedDisk
from lab.dog import Dog
from lab.machine import LabError
from lab.stories import status
from lab.waiting import past_unrest, tails, wait_for

HOME = "/etc/corolistener"
CONF, STATE_FILE, CHECK, RESTART, SICK = (f"{HOME}/{name}" for name in ("xhad.conf", "state", "check", "restart", "sick"))
STACK = f"{HOME}/stacks/corolistener"
ENVIRONMENT = ("env", "-i", f"PATH=/usr/sbin:/usr/bin:/sbin:/bin:{STACK}")
QUICK = {"grace_ms": 500, "margin_ms": 500, "restart_ms": 5000, "watchdog_timeout_ms": 8000, "heartbeat_ms": 200}
PARAMETERS = {
    "HeartbeatInterval": 2,
    "HeartbeatTimeout": 10,
    "StateFileInterval": 1,
    "StateFileTimeout": 10,
    "HeartbeatWatchdogTimeout": 10,
    "StateFileWatchdogTimeout": 25,
    "BootJoinTimeout": 70,
    "EnableJoinTimeout": 70,
    "XapiHealthCheckInterval": 1,
    "XapiHealthCheckTimeout": 10,
    "XapiRestartAttempts": 1,
    "XapiRestartTimeout": 10,
}
SCRIPTS = {
    CHECK: f'#!/bin/sh\n[ ! -e {SICK} ] || {{ echo "xapi <fails> & more" >&2; exit 1; }}\n',
    RESTART: f"#!/bin/sh\necho restart >>/var/log/xapi-restarts\n[ -s {SICK} ] || rm -f {SICK}\n",
}
"""The check fails while SICK exists. A restart removes that file if it is empty."""


def xhad_conf(generation, hosts, local, state_file=STATE_FILE, **parameters):
    """Return xhad.conf with the elements that xapi writes, in its order. `hosts` maps each UUID to an address."""

    def leaves(indent, **values):
        return "".join(f"{' ' * indent}<{name}>{value}</{name}>\n" for name, value in values.items())

    listed = "".join(f"    <host>\n{leaves(6, HostID=each, IPaddress=address)}    </host>\n" for each, address in hosts.items())
    own = leaves(6, HostID=local, HeartbeatInterface="vmbr0", HeartbeatPhysicalInterface="eth0", StateFile=state_file)
    return (
        '<?xml version="1.0" encoding="utf-8"?>\n<xhad-config version="1.0">\n  <common-config>\n'
        f"{leaves(4, GenerationUUID=generation, UDPport=694)}{listed}"
        f"    <parameters>\n{leaves(6, **PARAMETERS | parameters)}    </parameters>\n  </common-config>\n"
        f"  <local-config>\n    <localhost>\n{own}    </localhost>\n  </local-config>\n</xhad-config>\n"
    )


class Pool:
    """Hosts with corosync, the daemon in xapi mode, a watchdog and a shared state file. HA is not enabled yet.

    - `started`: the hosts whose start has succeeded and that were not told to stop, each with its boot.
    - `durations`: how long each query has taken, in seconds.
    """

    def __init__(
        self,
        hosts=3,
        *,
        agents=False,
        fencing=QUICK,
        token=1000,
        faults=True,
        watch_s=0.3,
        old_kernel=False,
        kib=4096,
        **sections,
    ):
        agent_of_all = [agent(*range(1, hosts + 1), options={"plug": "{node}", "passwd": PASSWORD}, then="off")]
        settings = {
            "cloud": {"ip": None, "device": None, "mask": None},
            "service": {"hook": None},
            "xapi": {"config": CONF, "health_check": CHECK, "restart": [RESTART]},
            "fencing": {**fencing, "agent": agent_of_all if agents else None},
        }
        self._sections, self._faults, self._watch_s = sections, faults, watch_s
        self._size = kib << 10
        self.cluster = Cluster(hosts, plain_conf, settings=settings, token=token, quorum="\ttwo_node: 1\n" * (hosts <= 2))
        self.cluster.old_kernel = old_kernel
        self.nodes, self.node = self.cluster.nodes, self.cluster.node
        self.uuids = {node: f"{9 - node.nodeid:08x}-0000-4000-8000-{node.nodeid:012x}" for node in self.nodes}
        self.started, self.durations, self.wrong = {}, [], []
        self.disabling = False
        self._stack, self._over = contextlib.ExitStack(), threading.Event()

    def __enter__(self):
        try:
            self._stack.callback(self.cluster.down)
            self.cluster.up()
            self.disk = self.cluster.disk = SharedDisk(self.cluster.directory, self._faults, self._size)
            self.power = self._stack.enter_context(Power(self.cluster))
            for node in self.nodes:
                self._install(node)
            self.each(lambda node: node.cli("xapi", "install", "--root", f"{HOME}/stacks"))
            self.ready(*self.nodes)
        except BaseException:
            self._stack.close()
            raise
        if self._watch_s is not None:
            watcher = threading.Thread(target=self._watch)
            watcher.start()
            self._stack.callback(watcher.join)
            self._stack.callback(self._over.set)
        return self

    def __exit__(self, kind, error, _):
        if error is not None:
            error.add_note(tails(60))
            past_unrest.update(self.cluster.unrest())
        self._stack.close()
        assert error is not None or not self.wrong, self.wrong

    def _install(self, node):
        node.write_settings(**self.cluster.settings, **self._sections)
        node.path(STATE_FILE).symlink_to(self.disk.device(node))
        for path, text in SCRIPTS.items():
            node.path(path).write_text(text)
            node.path(path).chmod(0o755)
        node.dog = Dog(node)
        node.start_all(pull=False)

    def _watch(self):
        while not self._over.is_set():
            for node in self.nodes:
                try:
                    self.query(node)
                except Exception as error:  # noqa: BLE001 - the test fails at its end
                    self.wrong.append(f"{node.name}: {error!r}")
                self._over.wait(self._watch_s)

    def ready(self, *nodes):
        """Wait until the daemons of these hosts have a committed ledger."""
        wait_for(lambda: all(status(node).get("ledger", {}).get("committed") for node in nodes), "the daemons work", every=0.1)

    def each(self, work, nodes=None):
        """Do something on all these hosts at the same time, and return the results."""
        with ThreadPoolExecutor(8) as threads:
            return list(threads.map(work, nodes or self.nodes))

    # -- the programs

    def run(self, node, program, *words):
        return node.run([*ENVIRONMENT, f"{STACK}/ha_{program}", *words], check=False, timeout=200)

    def call(self, node, program, *words, code=0):
        """Run a program, which must end with this code. Return its output; after a failure, its complaint."""
        if program == "stop_daemon":
            self.started.pop(node, None)
        done = self.run(node, program, *words)
        assert done.returncode == code, f"{node.name}: ha_{program}: {done.returncode}: {done.stderr}"
        if program == "start_daemon" and not code:
            self.started[node] = node.init
        return (done.stderr if code else done.stdout).strip()

    def runs(self, node):
        """Return whether xapi may run VMs on the host."""
        return self.started.get(node) is node.init and node.on

    def query(self, node):
        """Return the liveset; None if the host is off, or its stack is not started."""
        before, began = {each: each.init for each in self.nodes if self.runs(each)}, time.monotonic()
        try:
            done = self.run(node, "query_liveset")
        except (LabError, subprocess.TimeoutExpired):
            done = None
        if done is None or done.returncode not in (0, 14):
            boot = before.get(node, node.init)
            wait_for(lambda: not boot.alive, f"only the loss of {node.name} ends a query: {done}", 3)
            return None
        self.durations.append(time.monotonic() - began)
        still = {self.uuids[each] for each, boot in before.items() if self.runs(each) and each.init is boot}
        if done.returncode == 14:
            assert self.disabling or self.uuids[node] not in still, "14 while the daemon lives"
            return None
        seen = liveset.read(done.stdout, self.uuids.values())
        assert seen.local == self.uuids[node]
        assert len(seen.having("master") & seen.having("liveness")) <= 1, seen
        assert seen.status == "Starting" or node.harmed or still <= seen.having("liveness"), f"dead without a proof: {seen}"
        return seen

    def shows(self, flag, hosts, on=None, limit=60):
        """Wait until the hosts `on` (default: all that run) show this flag for exactly these hosts."""
        wanted = {self.uuids[each] for each in hosts}

        def so():
            seen = [self.query(node) for node in on or filter(self.runs, self.nodes)]
            return seen and all(each is not None and each.hosts and each.having(flag) == wanted for each in seen)

        wait_for(so, f"{flag} of {[each.name for each in hosts]}", limit, every=0.2)

    def dead(self, *hosts):
        """Wait until the other hosts show exactly these as dead."""
        others = self.cluster.others(*hosts)
        self.shows("liveness", others, [each for each in others if self.runs(each)])

    # -- the sequences of xapi

    def configure(self, generation=None, nodes=None, **parameters):
        self.generation = generation or str(uuid.uuid4())
        hosts = {self.uuids[node]: node.address for node in self.nodes}
        for node in nodes or self.nodes:
            node.path(CONF).write_text(xhad_conf(self.generation, hosts, self.uuids[node], **parameters))

    def enable(self, master=None, **parameters):
        master, self.disabling = master or self.nodes[0], False
        self.configure(**parameters)
        self.call(master, "set_pool_state", "init")

        def join(node):
            self.call(node, "start_daemon")
            if node is master:
                assert self.call(node, "propose_master") == "TRUE"
            first = self.query(node).hosts[self.uuids[master]]  # a slave gives up if its master looks failed
            assert (first["liveness"], first["statefile_access"], first["excluded"]) == (True, True, False)

        self.each(join)
        self.shows("master", [master])

    def disable_with_state_file(self, master):
        self.disabling = True
        self.call(master, "set_pool_state", "invalid")
        self.call(master, "stop_daemon")
        wait_for(lambda: not any(map(self.query, self.nodes)), "all stacks have ended", every=0.2)
        self.started.clear()

    def disable_without_state_file(self):
        self.each(lambda node: self.call(node, "disarm_fencing"))
        self.each(lambda node: self.call(node, "stop_daemon"))

    def shut_down(self, node):
        """The clean shutdown of a host, up to the loss of its power."""
        for program in ("disarm_fencing", "stop_daemon", "set_excluded"):
            self.call(node, program)
        node.power_off()

    def boot(self, *nodes):
        """Power hosts on, and start their stacks."""
        self.cluster.power_on(nodes)
        for node in nodes:
            node.harmed = False
            node.start_all()
        self.each(lambda node: self.call(node, "start_daemon"), nodes)

    def reset(self, node):
        """Wait until the watchdog has reset a host."""
        wait_for(lambda: node.dog.bitten, f"the watchdog resets {node.name}")
        node.power_off()

    def unarmed(self, *nodes):
        """Wait until the watchdogs of these hosts are stopped."""
        wait_for(lambda: all(node.on and node.dog.told[-1] == "stopped" for node in nodes), "the watchdogs are stopped")
