"""A real PostgreSQL server for one test, on a unix socket in its own directory."""

import os
import pwd
import shutil
import signal
import subprocess
from pathlib import Path

LIMIT_S = 120


def programs() -> Path | None:
    """Return the directory of the PostgreSQL server binaries, or None if the server is not installed."""
    return max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)


class Server:
    """A restartable PostgreSQL server. It runs as the user postgres, because PostgreSQL refuses to run as root."""

    def __init__(self, directory: Path) -> None:
        found = programs()
        assert found is not None, "PostgreSQL is missing: run scripts/setup"
        self._programs, self._data = found, directory / "data"
        directory.mkdir()
        if os.geteuid() == 0:
            owner = pwd.getpwnam("postgres")
            os.chown(directory, owner.pw_uid, owner.pw_gid)
        self.directory = directory
        self._run("initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", "--locale=C")
        self.start()
        self.query("CREATE DATABASE history")

    @property
    def url(self) -> str:
        return f"postgresql+psycopg2://postgres@/history?host={self.directory}"

    def start(self) -> None:
        settings = ("listen_addresses=", f"unix_socket_directories={self.directory}", "fsync=off", "max_connections=20")
        options = " ".join(f"-c {each}" for each in settings)
        self._run("pg_ctl", "--wait", "--log", str(self.directory / "log"), "--options", options, "start")

    def stop(self) -> None:
        """Stop the server immediately, as in a crash. Does nothing if the server is already stopped."""
        if (self._data / "postmaster.pid").exists():
            self._run("pg_ctl", "--wait", "--mode=immediate", "stop")

    def pause(self) -> None:
        """Make the server hang: connections are accepted but never answered."""
        os.kill(self._pid(), signal.SIGSTOP)

    def resume(self) -> None:
        os.kill(self._pid(), signal.SIGCONT)

    def _pid(self) -> int:
        return int((self._data / "postmaster.pid").read_text().split()[0])

    def query(self, sql: str, database: str = "postgres") -> list[str]:
        command = ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-h", str(self.directory), "-U", "postgres", "-c", sql, database]
        return subprocess.run(command, capture_output=True, text=True, check=True, timeout=LIMIT_S).stdout.splitlines()

    def remove(self) -> None:
        self.stop()
        shutil.rmtree(self.directory)

    def _run(self, program: str, *words: str) -> None:
        user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"] if os.geteuid() == 0 else []
        command = [*user, str(self._programs / program), "-D", str(self._data), *words]
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True, timeout=LIMIT_S, cwd="/")
