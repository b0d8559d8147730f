"""A client writes through the cloud IP while seeded faults hit nodes, servers and links. The replication is synchronous.

scripts/break-database --seed 7    # about 30 s for each fault
"""

import argparse
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from random import Random

import psycopg2

from lab import debian_postgres as debian
from lab.agents import PASSWORD, Power, agent
from lab.cluster import Cluster, Node, wait_for
from lab.debian_postgres import DATA, LIMIT_S, sql
from lab.stories import CALM, await_settled, status
from lab.texts import CLOUD_IP

# A commit whose wait for the standby was cancelled ends with a notice. It is not acknowledged.
CLIENT = """
import itertools, psycopg2, sys, time
link = None
for number in itertools.count(1):
    try:
        if link is None:
            link = psycopg2.connect(host=sys.argv[1], user="app", dbname="postgres", connect_timeout=2, tcp_user_timeout=3000,
                                    keepalives_idle=1, keepalives_interval=1, keepalives_count=2)
            link.autocommit = True
        link.cursor().execute("insert into rows values (%s)", (number,))
        if not link.notices:
            print(number, flush=True)
        link.notices.clear()
        time.sleep(0.02)
    except psycopg2.Error:
        link = None
        time.sleep(0.2)
"""
Undo = Callable[[], object]


def _signal_server(node: Node, name: str) -> Undo:
    pid = node.path(f"{DATA}/postmaster.pid").read_text().split()[0]
    node.run(["sh", "-c", f"kill -{name} {pid} $(ps -o pid= --ppid {pid})"], check=False)
    return lambda: None


def _power_off(*nodes: Node) -> Undo:
    for node in nodes:
        node.power_off()
    return lambda: None  # every node that is off is switched on after each fault


def _cut(node: Node) -> Undo:
    node.cut()
    return node.heal


def _firewall(node: Node) -> Undo:
    """Drop the WAL that comes to this node or leaves it. The ring works."""
    peers = ", ".join([CLOUD_IP, *(each.address for each in node.cluster.nodes)])
    rules = f"ip saddr {{ {peers} }} tcp sport 5432 drop; ip saddr {{ {peers} }} tcp dport 5432 drop"
    node.run(["nft", f"table ip wal {{ chain in {{ type filter hook input priority 0; {rules}; }}; }}"])
    return lambda: node.on and node.run(["nft", "delete table ip wal"], check=False)


def _leave(node: Node) -> Undo:
    node.stop_daemon()
    return lambda: node.on and node.start_daemon()


def _behind(node: Node) -> Undo:
    """The master dies while this node lacks rows that another standby has confirmed."""
    master = node.cluster.node(status(node)["master"])
    undo = _firewall(next(each for each in (node, *node.cluster.nodes) if each is not master))
    time.sleep(1)
    master.power_off()
    return undo


FAULTS: dict[str, Callable[[Node], Undo]] = {
    "power off": _power_off,
    "all lose power": lambda node: _power_off(*node.cluster.nodes),
    "cut": _cut,
    "firewall": _firewall,
    "server killed": lambda node: _signal_server(node, "KILL"),
    "server hangs": lambda node: _signal_server(node, "STOP"),
    "daemon leaves": _leave,
    "behind": _behind,
}


def writable(node: Node) -> bool:
    """Ask through the node's own socket, which also works while its link is cut."""
    try:
        with closing(
            psycopg2.connect(host=str(node.path("/run/postgresql")), user="root", dbname="postgres", connect_timeout=2)
        ) as it:
            return bool(it.get_parameter_status("in_hot_standby") == "off")
    except psycopg2.Error:
        return False


@contextmanager
def watched(cluster: Cluster) -> Iterator[tuple[list[int], list[list[str]]]]:
    """Yield the acknowledged rows, and the groups of nodes that were writable at the same time. Both grow."""
    acknowledged, twice, over = list[int](), list[list[str]](), threading.Event()
    client = cluster.add_station().popen([sys.executable, "-c", CLIENT, CLOUD_IP], stdout=subprocess.PIPE)

    def read() -> None:
        for line in client.stdout or ():
            acknowledged.append(int(line))

    def look() -> None:
        while not over.wait(0.3):
            found = [node for node in cluster.nodes if writable(node)]
            if len(found) > 1 and writable(found[0]):  # before and after the others, so at the same time
                twice.append([node.name for node in found])

    threads = [threading.Thread(target=work) for work in (read, look)]
    for thread in threads:
        thread.start()
    try:
        yield acknowledged, twice
    finally:
        over.set()
        client.kill()
        for thread in threads:
            thread.join()


def play(names: Sequence[str], dice: Random) -> None:
    """Cause these FAULTS in turn. Raise AssertionError if an acknowledged row is lost, or two servers are primaries."""
    agents = [agent(1, 2, 3, options={"plug": "{node}", "passwd": PASSWORD}, then="off")]
    settings = {"fencing": {"agent": agents, "start_grace_s": 5}, "database": debian.DATABASE, "service": {"max_restarts": 100}}
    with Cluster(settings=settings, **CALM) as cluster:
        cluster.start_corosync()
        cluster.wait_quorate()
        _play_on(cluster, names, dice)


def _play_on(cluster: Cluster, names: Sequence[str], dice: Random) -> None:
    debian.by_hand(cluster.nodes, "synchronous_standby_names = 'any 1 (*)'\nwal_log_hints = on\nwal_keep_size = 1GB")
    for node in cluster.nodes:
        debian.allow(node, "host postgres app samenet trust")
    with Power(cluster) as power:
        cluster.start_daemons()
        debian.streaming(cluster, cluster.nodes[0])
        await_settled(cluster, cluster.nodes[0], limit=LIMIT_S)
        sql(cluster.nodes[0], "create role app superuser login; create role root login")
        with watched(cluster) as (acknowledged, twice):

            def whole() -> Node | None:
                for node in cluster.nodes:
                    power.switch_on(node)
                states = {it["state"] for it in (status(cluster.nodes[0]).get("database") or {"replicas": []})["replicas"]}
                master = next((node for node in cluster.nodes if writable(node)), None)
                fine = states == {"primary", "streaming"} and all(sql(node, "select 1", check=False) for node in cluster.nodes)
                return master if fine else None

            for number, name in enumerate([*names, ""]):
                seen = len(acknowledged)
                wait_for(lambda seen=seen: whole() and len(acknowledged) > seen + 10, "the client writes", LIMIT_S, 0.5)
                master, promised = wait_for(whole, "all servers work", LIMIT_S, 0.5), set(acknowledged)
                lost = promised - set(map(int, sql(master, "select n from rows").split()))
                assert not lost, f"after {names[:number]}"
                assert not twice, f"after {names[:number]}"
                if name:
                    node, lasts_s = dice.choice([master, master, *cluster.nodes]), dice.choice((0.5, 2, 8))
                    print(f"{time.strftime('%X')} {name}: {node.name} for {lasts_s} s; master {master.name}; {seen} rows")
                    undo = FAULTS[name](node)
                    time.sleep(lasts_s)
                    undo()


def main() -> None:
    parser = argparse.ArgumentParser("scripts/break-database", description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=Random().randrange(10**9), help="default: a fresh one")
    parser.add_argument("--rounds", type=int, default=2, help="how often each kind of fault is played")
    options = parser.parse_args()
    print(f"seed {options.seed}")
    dice = Random(options.seed)
    names = [*FAULTS] * options.rounds
    dice.shuffle(names)
    play(names, dice)


if __name__ == "__main__":
    main()
