"""A real PostgreSQL server on each node of the lab, controlled only by vmmgr_hooks/database."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from lab.agents import PASSWORD, agent
from lab.cluster import Cluster, Node, wait_for
from lab.machine import CHECKOUT, Machine
from lab.stories import FENCING
from lab.texts import CLOUD_IP

DIRECTORY = "/var/lib/postgresql/main"
HOOK = str(CHECKOUT / "vmmgr_hooks/database")
SECRET = "lab-replication-secret"
DATABASE = {"directory": DIRECTORY, "user": "replicator", "password_file": "/var/lib/postgresql/passwords"}
SETTINGS = """
listen_addresses = '*'
unix_socket_directories = '/tmp'
log_line_prefix = '%n '
wal_log_hints = on
wal_keep_size = 64
wal_retrieve_retry_interval = 500ms
shared_buffers = 8MB
autovacuum = off
fsync = {fsync}
"""
ACCESS = """
local all all trust
local replication all trust
host all postgres 0.0.0.0/0 trust
host all,replication replicator 0.0.0.0/0 scram-sha-256
"""


def environment(node: Node, **facts: str) -> dict[str, str]:
    """The facts that every call of the hook gets."""
    facts = {f"database_{key}": value for key, value in DATABASE.items()} | {"node": node.name, **facts}
    return {f"COROLISTENER_{name.upper()}": value for name, value in facts.items()}


def hook(node: Node, verb: str, check: bool = True, **facts: str) -> tuple[int, str]:
    """Run the hook on a node. Return its exit status and its last words."""
    done = node.run([HOOK, verb], env=environment(node, **facts), check=check)
    return done.returncode, (done.stderr or done.stdout).strip()


def state(node: Node) -> dict[str, Any]:
    """What `status` prints."""
    done = node.run([HOOK, "status"], env=environment(node), check=False)
    assert done.returncode in (0, 3), done.stderr
    found: dict[str, Any] = json.loads(done.stdout)
    return found


def found(node: Node, *, fsync: bool = False) -> None:
    """Make a new, empty database on this node. Its server does not run yet."""
    programs = node.run(["sh", "-c", "ls -d /usr/lib/postgresql/*/bin | sort -V | tail -n 1"]).stdout.strip()
    home(node)
    node.run(as_owner(f"{programs}/initdb", "-D", DIRECTORY, "-A", "trust", "-E", "UTF8", "--no-sync", "--wal-segsize=1"))
    role = f"create role replicator superuser login password '{SECRET}'"
    node.run(as_owner("sh", "-c", f'echo "{role}" | {programs}/postgres --single -F -D {DIRECTORY} postgres'))
    with node.path(f"{DIRECTORY}/postgresql.conf").open("a") as file:
        file.write(SETTINGS.format(fsync="on" if fsync else "off"))
    node.path(f"{DIRECTORY}/pg_hba.conf").write_text(ACCESS)


def home(node: Node) -> None:
    """Give the directory of the database to the user postgres, with the password file."""
    node.run(["chown", "postgres:", "/var/lib/postgresql"])
    node.run(as_owner("sh", "-c", f"umask 077; echo '*:*:*:replicator:{SECRET}' >{DATABASE['password_file']}"))


def as_owner(*argv: str) -> list[str]:
    return ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", *argv]


def sql(node: Machine, command: str, host: str = "/tmp", check: bool = True) -> str:
    """Run one command with psql on a node, on its own server or the one at `host`. Return its output, stripped."""
    # Without keepalives, a client whose server loses its power in the middle of a command would wait for hours.
    where = f"host={host} user=postgres dbname=postgres connect_timeout=3 keepalives_idle=2 keepalives_interval=1"
    argv = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-d", where]
    return node.run([*argv, "-c", command], check=check).stdout.strip()


def replicated(cluster: Cluster, first: Node) -> None:
    """Make a database on `first`, and copies on all other nodes. All of them run."""
    found(first)
    hook(first, "promote")
    for node in cluster.others(first):
        home(node)
        hook(node, "follow", primary=first.address)


def settings(*nodes: int) -> dict[str, Any]:
    """Return the settings of a cluster with this database, and with a fence agent for these nodes."""
    agents = [agent(*nodes, options={"plug": "{node}", "passwd": PASSWORD})]
    return {"fencing": FENCING["fencing"] | {"agent": agents}, "database": DATABASE}


def configure(node: Node, name: str, value: str) -> None:
    """Change a setting of a running server."""
    sql(node, f"alter system set {name} = '{value}'")
    sql(node, "select pg_reload_conf()")


class Writer:
    """Writes the numbers 1, 2, 3 ... into the table `rows` at the cloud IP. `confirmed`: those that a server has committed."""

    def __init__(self, station: Machine) -> None:
        self.station, self.confirmed, self._over = station, [0], threading.Event()

    def _write(self) -> None:
        number = 0
        while not self._over.wait(0.05):
            number += 1
            done = sql(self.station, f"insert into rows values ({number}) returning n", host=CLOUD_IP, check=False)
            if done == str(number):
                self.confirmed.append(number)

    @contextmanager
    def writing(self) -> Iterator[None]:
        thread = threading.Thread(target=self._write)
        thread.start()
        try:
            yield
        finally:
            self._over.set()
            thread.join()

    def goes_on(self) -> None:
        """Wait until rows are confirmed again."""
        last = self.confirmed[-1]
        wait_for(lambda: self.confirmed[-1] > last + 2, "the client can write", 120)


def primaries(cluster: Cluster) -> list[int]:
    """Return the nodes whose server accepts writes."""
    on = [node for node in cluster.nodes if node.on]
    return [node.nodeid for node in on if sql(node, "show in_hot_standby", check=False) == "off"]


def follow(cluster: Cluster, master: Node) -> None:
    """Wait until the master's server is the primary, and all others are its standbys."""

    def so() -> bool:
        streams = sql(master, "select count(*) from pg_stat_replication where state = 'streaming'", check=False)
        return primaries(cluster) == [master.nodeid] and streams == str(len(cluster.nodes) - 1)

    wait_for(so, f"all servers follow that of {master.name}", 120)
