"""Makes the fixtures of a release, as root: cd tests && ../.venv/bin/python -m released.record COMMIT

Each record_*.py runs with the code of that commit, and writes into the commit's directory. Then real daemons of the commit run
in the lab, and node/ gets the files of one of them. Fixtures are made once.
"""

import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

from lab.stories import PATIENT, in_force, noted, status
from lab.vm_stories import vms
from lab.waiting import wait_for
from released.trees import CHECKOUT, HERE, tree

PLACES = {
    "state": "/var/lib/corolistener",
    "state.mark": "/var/lib/corolistener.mark",
    "run/held.json": "/run/corolistener/held.json",
    "locks/.lock.vmmgr.service": "/tmp/.lock.vmmgr.service",
    "corolistener.toml": "/etc/corolistener/corolistener.toml",
}


def record(commit: str) -> None:
    source = tree(commit) or sys.exit(f"record: this checkout has no commit {commit}")
    (HERE / commit).mkdir(exist_ok=True)
    env = {**os.environ, "PYTHONPATH": str(source), "PYTHONHASHSEED": "0"}
    for recorder in sorted(HERE.glob("record_*.py")):
        subprocess.run([sys.executable, recorder, HERE / commit], cwd=source, env=env, check=True, timeout=900)
    record_node(source, HERE / commit / "node")


def record_node(source: Path, target: Path) -> None:
    """Keep the files of a master. Its ledger has a row of every kind, and a term above 0."""
    with vms(fencing=PATIENT, release=source, vms={"migrate_tls": None}) as made:
        n1, n2, n3 = made.cluster.nodes
        made.start("web", n1)
        n1.cli("node", "edit", "2", "--priority", "7")
        in_force(made.cluster, 2)
        n1.cli("maintenance", "2", "on")
        made.start("db", n3)
        n3.power_off()
        made.runs_on("db", n1)
        n2.cli("prepare-restart")
        n2.stop_daemon()
        n2.start_daemon(supervised=True)
        wait_for(lambda: len(noted(n2, "hypervisor-connected")) == 2 and made.capable(n2), "n2 is back")
        n1.cli("panic", "--reason", "a drill")
        wait_for(lambda: (ledger := status(n1)["ledger"])["stored"] == ledger["version"], "the panic is stored")
        n1.run([sys.executable, "-c", "from corolistener import client; client.connect_admin().request('journal-dump')"])
        n1.pause_daemon()
        shutil.rmtree(target, ignore_errors=True)
        for name, place in PLACES.items():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            if n1.path(place).exists():
                (shutil.copytree if n1.path(place).is_dir() else shutil.copy)(n1.path(place), target / name)
        n1.resume_daemon()
    tidy(target)


def tidy(target: Path) -> None:
    """Make the files small, and take this checkout's path out of them. Its replacement is as long, for SQLite's pages."""
    for reserve in target.glob("state/ledger.reserve"):
        reserve.write_bytes(b"")  # test_stored.py fills in the zeros
    for database in (*target.glob("state/*.sqlite"), *target.glob("state/*.db")):
        with closing(sqlite3.connect(database)) as db:
            db.execute("VACUUM")
    for path in (each for each in target.rglob("*") if each.is_file()):
        data = path.read_bytes().replace(bytes(CHECKOUT), b"/".ljust(len(bytes(CHECKOUT)), b"x"))
        if path.name.startswith("journal-"):
            data = b"".join(line for at, line in enumerate(data.splitlines(True)) if at < 120)
        path.write_bytes(data)
        path.chmod(0o644)


if __name__ == "__main__":
    record(sys.argv[1] if len(sys.argv) == 2 else sys.exit(__doc__))
