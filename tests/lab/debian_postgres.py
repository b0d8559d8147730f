"""PostgreSQL on the nodes of the lab as Debian installs it: pg_createcluster's layout and settings, with TLS and fsync."""

import json
import re
import subprocess
from collections.abc import Sequence
from typing import Any

from lab.cluster import Cluster, Node, wait_for
from lab.host import RELEASE
from lab.machine import CHECKOUT, Machine

VERSION = "17" if RELEASE == "trixie" else "15"
DATA, ETC = f"/var/lib/postgresql/{VERSION}/main", f"/etc/postgresql/{VERSION}/main"
HOOK = str(CHECKOUT / "vmmgr_hooks/database")
DATABASE = {"directory": DATA, "user": "replicator", "password_file": "/var/lib/postgresql/.pgpass"}
LIMIT_S = 180
# What the packages postgresql-common and ssl-cert leave, apart from the cluster.
PACKAGES = """
set -e
rm -f /etc/postgresql /etc/ssl
mkdir -p /etc/postgresql /var/log/postgresql /etc/ssl/certs /etc/ssl/private
chown postgres: /etc/postgresql /var/log/postgresql /var/lib/postgresql
key=/etc/ssl/private/ssl-cert-snakeoil.key
openssl req -config /run/lab/etc/ssl/openssl.cnf -x509 -newkey rsa:2048 -nodes -subj /CN=lab -keyout $key \
    -out /etc/ssl/certs/ssl-cert-snakeoil.pem
chgrp ssl-cert $key /etc/ssl/private; chmod 640 $key; chmod 710 /etc/ssl/private
"""


def install(node: Node, *, running: bool = False, like: Node | None = None) -> None:
    """Do what `apt-get install postgresql` does. Debian also starts the new, empty cluster: `running`.

    `like`: copy this node's files in /etc, and make no data. That saves seconds.
    """
    boot = node.power_up

    def tmpfiles() -> None:
        node.path("/run/postgresql").mkdir(exist_ok=True)
        subprocess.run(["chown", "postgres:", str(node.path("/run/postgresql"))], check=True)

    def power_up() -> None:
        boot()
        tmpfiles()

    node.power_up = power_up  # type: ignore[method-assign]
    tmpfiles()
    if like is not None:
        for path in ("/etc/postgresql", "/etc/ssl"):
            node.path(path).unlink(missing_ok=True)
            subprocess.run(["cp", "-a", str(like.path(path)), str(node.path(path))], check=True)
        node.run(["install", "-d", "-o", "postgres", "/var/log/postgresql", "/var/lib/postgresql", DATA.removesuffix("/main")])
        return
    node.run(["sh", "-c", PACKAGES])
    node.run(["pg_createcluster", VERSION, "main", "--port=5432", "--", "--no-sync"])
    if running:
        control(node, "start")


def control(node: Machine, verb: str) -> None:
    """Start or stop the server behind corolistener's back, as Debian's packages do."""
    node.run(["pg_ctlcluster", VERSION, "main", verb])


def owner(node: Machine, script: str) -> str:
    """Run a shell script as the user postgres."""
    return node.run(["runuser", "-u", "postgres", "--", "sh", "-ec", f"cd /; {script}"]).stdout.strip()


def sql(node: Machine, command: str, check: bool = True) -> str:
    """Run one command on the node's own server. Return its output, stripped."""
    psql = [f"/usr/lib/postgresql/{VERSION}/bin/psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-c", command]
    return node.run(["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", *psql], check=check).stdout.strip()


def count_rows(node: Machine, table: str = "rows") -> str:
    return sql(node, f"select count(*) from {table}", check=False)


def configure(node: Machine, text: str, name: str = "test") -> None:
    """Add settings, and make a running server read them."""
    with node.path(f"{ETC}/conf.d/{name}.conf").open("a") as file:
        file.write(text + "\n")
    sql(node, "select pg_reload_conf()", check=False)


def allow(node: Machine, line: str) -> None:
    """Put a line at the top of pg_hba.conf."""
    rules = node.path(f"{ETC}/pg_hba.conf")
    rules.write_text(f"{line}\n{rules.read_text()}")
    sql(node, "select pg_reload_conf()", check=False)


def by_hand(nodes: Sequence[Node], settings: str = "") -> None:
    """Install PostgreSQL with the least that replication needs. Only the first node has data: the table `rows`."""
    install(nodes[0])
    configure(nodes[0], f"listen_addresses = '*'\n{settings}")
    allow(nodes[0], "host all,replication replicator samenet scram-sha-256")
    nodes[0].path(f"{ETC}/start.conf").write_text("manual\n")
    for node in nodes[1:]:
        install(node, like=nodes[0])
    for node in nodes:
        owner(node, f"umask 077; echo '*:*:*:replicator:lab' >{DATABASE['password_file']}")
    script = "create role replicator superuser login password 'lab'; create table rows (n int)"
    single = f"/usr/lib/postgresql/{VERSION}/bin/postgres --single -D {DATA} -c config_file={ETC}/postgresql.conf"
    owner(nodes[0], f'echo "{script}" | {single} -c synchronous_commit=local postgres')


def environment(node: Node, **facts: Any) -> dict[str, str]:
    facts = {f"database_{key}": value for key, value in DATABASE.items()} | {"node": node.name, **facts}
    texts = {name: value if isinstance(value, str) else json.dumps(value) for name, value in facts.items()}
    return {f"COROLISTENER_{name.upper()}": value for name, value in texts.items()}


def hook(node: Node, verb: str, status: int = 0, **facts: Any) -> str:
    """Run the hook, which must end with `status`. Return its stderr, or else its output."""
    done = node.run([HOOK, verb], env=environment(node, **facts), check=False, timeout=LIMIT_S)
    assert done.returncode == status, f"{node.name}: {verb}: exit {done.returncode}: {done.stderr}"
    return (done.stderr or done.stdout).strip()


def discarded(said: str) -> int:
    """Return the number of commits that the hook or the log reports as lost. Autovacuum's commits count too."""
    return int(re.findall(r"discarded transactions=(\d+) ", said)[-1])


def kept(node: Machine) -> list[str]:
    """Return the paths of the data that is kept aside."""
    root = node.path(f"{DATA}.kept")
    return sorted(f"{DATA}.kept/{each.name}" for each in root.iterdir()) if root.exists() else []


def primary(node: Machine) -> bool:
    return node.on and sql(node, "show in_hot_standby", check=False) == "off"


def streaming(cluster: Cluster, master: Node, standbys: int | None = None) -> None:
    """Wait until the master's server is the primary, and its standbys stream. The default is all other nodes."""
    wanted = str(len(cluster.nodes) - 1 if standbys is None else standbys)
    streams = "select count(*) from pg_stat_replication where state = 'streaming' and application_name like 'n%'"
    wait_for(
        lambda: primary(master) and sql(master, streams, check=False) == wanted, f"{master.name} has standbys", LIMIT_S, 0.3
    )
