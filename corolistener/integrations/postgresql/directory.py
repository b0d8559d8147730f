"""The data directory, its owner, and the files that the hook keeps beside it. A file inside would be copied to other nodes.

| file | meaning |
|---|---|
| DIRECTORY.lock | locked while a verb changes the data |
| DIRECTORY.system | the system identifier of the cluster's database |
| DIRECTORY.promoting | a promotion was requested. PostgreSQL goes on with it even if the hook is killed |
| DIRECTORY.rewinding | a rewind or a copy has not finished. A server on this data would return wrong results |
| DIRECTORY.copied | the data is a copy that has never followed the primary |
| DIRECTORY.failed | the last start failed |
| DIRECTORY.why | why the last `promote` or `follow` did not succeed |
| DIRECTORY.refused | the last `promote` failed because of the data |
| DIRECTORY.log | the server's log, if there is no unit |
| DIRECTORY.kept | replaced data |
"""

import fcntl
import os
import pwd
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from corolistener.integrations.postgresql.contract import LATER, USAGE, Failure, fact_from_daemon

FIRST_USER_OID = 16384
SHUT_DOWN = 1
"""The state in pg_control after the clean shutdown of a primary."""
CONFIGURATIONS = "/etc/postgresql"
BINARIES = (("/usr/lib/postgresql", ""), ("/usr", "pgsql-"))
"""Debian and PGDG have a directory for each version: its parent, and the start of its name."""


def read_text_or_empty(path: str) -> str:
    """Return the text of a file, or '' if it cannot be read."""
    try:
        with open(path, errors="surrogateescape") as file:
            return file.read()
    except OSError:
        return ""


def list_directory(path: str) -> list[str]:
    """Return the sorted names in a directory; none if it does not exist. A file system's `lost+found` is left out."""
    try:
        return sorted(set(os.listdir(path)) - {"lost+found"})
    except (FileNotFoundError, NotADirectoryError):
        return []


def fsync_path(path: str) -> None:
    """Flush a file or a directory to its disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


class Directory:
    """A data directory, which need not exist yet, with the settings of `[database]`. Raises Failure if it has no owner."""

    def __init__(self, path: str, unit: str = "", port: str = "5432", user: str = "", password_file: str = "") -> None:
        self.path = os.path.normpath(path)
        self.unit = unit
        self.port = port
        self.user = user
        self.password_file = password_file
        self._lock: int | None = None
        owned = self.path if os.path.exists(self.path) else os.path.dirname(self.path)
        if not os.path.exists(owned):
            raise Failure(f"there is no {owned}: install PostgreSQL, or correct [database] directory")
        try:
            uid = os.stat(owned).st_uid
            self.owner = pwd.getpwuid(uid) if uid else pwd.getpwnam("postgres")
        except KeyError:
            raise Failure(f"the owner of {owned} has no account, and there is no user postgres") from None

    @classmethod
    def from_environment(cls) -> "Directory":
        """Return the directory that the daemon has named."""
        if not fact_from_daemon("DATABASE_DIRECTORY"):
            raise Failure("the data directory is not set: corolistener calls this program, see --help", USAGE)
        access = (
            fact_from_daemon("DATABASE_PORT") or "5432",
            fact_from_daemon("DATABASE_USER"),
            fact_from_daemon("DATABASE_PASSWORD_FILE"),
        )
        return cls(fact_from_daemon("DATABASE_DIRECTORY"), fact_from_daemon("DATABASE_UNIT"), *access)

    # -- privileges

    @contextmanager
    def as_owner(self) -> Iterator[None]:
        """Act as the owner of the data: the local server trusts this user, and the user controls the links in the directory.

        The user keeps its supplementary groups. On Debian, only the group ssl-cert can read the server's key.
        """
        if os.geteuid() != 0:
            yield
            return
        group = os.getegid()
        groups = os.getgroups()
        home = os.environ.get("HOME", "/")
        os.environ["HOME"] = self.owner.pw_dir  # libpq gives up TLS if it may not look for certificates there
        os.initgroups(self.owner.pw_name, self.owner.pw_gid)
        os.setegid(self.owner.pw_gid)
        os.seteuid(self.owner.pw_uid)
        try:
            yield
        finally:
            os.seteuid(0)
            os.setegid(group)
            os.setgroups(groups)
            os.environ["HOME"] = home

    def run_with_root_fallback(self, work: Callable[[], object]) -> None:
        """Do `work` beside the data. If the owner may not, for example beside a mount point, root does it."""
        try:
            work()
        except PermissionError:
            if os.getuid() != 0 or os.geteuid() == 0:
                raise
            os.seteuid(0)
            try:
                work()
            finally:
                os.seteuid(self.owner.pw_uid)

    def ensure_owned_directory(self, path: str) -> None:
        """Create a directory for the owner, unless it exists."""

        def create_and_chown() -> None:
            os.mkdir(path, 0o700)
            os.lchown(path, self.owner.pw_uid, self.owner.pw_gid)

        if not os.path.isdir(path):
            self.run_with_root_fallback(create_and_chown)

    # -- files

    def path_inside(self, *names: str) -> str:
        return os.path.join(self.path, *names)

    def path_beside(self, suffix: str) -> str:
        return f"{self.path}.{suffix}"

    def has_marker(self, suffix: str) -> bool:
        return os.path.exists(self.path_beside(suffix))

    def write_marker(self, suffix: str, text: str = "", durable: bool = False) -> None:
        self.run_with_root_fallback(lambda: self.write_atomically(self.path_beside(suffix), text, durable))

    def remove_marker(self, suffix: str) -> None:
        if os.path.lexists(self.path_beside(suffix)):
            self.run_with_root_fallback(lambda: os.unlink(self.path_beside(suffix)))

    def write_atomically(self, path: str, text: str = "", durable: bool = True, mode: int = 0o600) -> None:
        """Replace a file in one step. It belongs to the owner. Links are not followed."""
        new = f"{path}.new"
        with suppress(FileNotFoundError):
            os.unlink(new)
        with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w", errors="surrogateescape") as file:
            os.fchown(file.fileno(), self.owner.pw_uid, self.owner.pw_gid)
            os.fchmod(file.fileno(), mode)
            file.write(text)
        if durable:
            fsync_path(new)
        os.replace(new, path)
        if durable:
            fsync_path(os.path.dirname(path))

    def lock(self) -> None:
        """Lock the data against other calls until this program exits. An operator may run it while the daemon does."""

        def open_and_lock() -> None:
            self._lock = os.open(self.path_beside("lock"), os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)

        try:
            self.run_with_root_fallback(open_and_lock)
        except BlockingIOError:
            raise Failure(f"another call of this program is working on {self.path}", LATER) from None
        if self.has_marker("before-copy") and not os.path.exists(self.path):  # an earlier release was interrupted during a copy
            self.run_with_root_fallback(lambda: os.rename(self.path_beside("before-copy"), self.path))

    def unlock(self) -> None:
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    # -- what the data says without a server

    @property
    def version(self) -> str:
        """PostgreSQL's major version; '' if there is no data."""
        return read_text_or_empty(self.path_inside("PG_VERSION")).strip()

    def _read_pg_control_field(self, start: int, end: int) -> int:
        try:
            with open(self.path_inside("global", "pg_control"), "rb") as file:
                return int.from_bytes(file.read(end)[start:], sys.byteorder)
        except OSError:
            return 0

    def system_identifier(self) -> str:
        """Return the system identifier, or '' if it cannot be read."""
        return str(self._read_pg_control_field(0, 8) or "")

    def is_cleanly_shut_down(self) -> bool:
        """Return whether a primary has written its last checkpoint."""
        return self._read_pg_control_field(16, 20) == SHUT_DOWN

    def has_no_user_data(self) -> bool:
        """Return whether no database has a table, a sequence or a tablespace of a user."""
        files = (
            name
            for database in list_directory(self.path_inside("base"))
            for name in list_directory(self.path_inside("base", database))
        )
        return not list_directory(self.path_inside("pg_tblspc")) and not any(
            name.isdigit() and int(name) >= FIRST_USER_OID for name in files
        )

    def cluster_system_identifier(self) -> str:
        """Return the system identifier of the cluster's database as this node remembers it, or ''."""
        known = read_text_or_empty(self.path_beside("system")).strip()
        return known if known.isdigit() else ""

    def store_cluster_identifier(self, system: str) -> None:
        if self.cluster_system_identifier() != system:
            self.write_marker("system", f"{system}\n", durable=True)

    def program_path(self, name: str) -> str:
        """Return the path of a PostgreSQL program for the data's version, or of the newest version if there is no data."""
        found = (each.removeprefix(start) for place, start in BINARIES for each in list_directory(place))
        versions = [self.version] if self.version else sorted(filter(str.isdigit, found), key=int, reverse=True)
        paths = (f"{place}/{start}{version}/bin/{name}" for version in versions for place, start in BINARIES)
        return next((path for path in paths if os.path.exists(path)), name)

    def debian_config_directory(self) -> str:
        """Return the directory in /etc/postgresql that configures this data, or ''."""
        versions = [self.version] if self.version else list_directory(CONFIGURATIONS)
        places = [f"{CONFIGURATIONS}/{each}/{name}" for each in versions for name in list_directory(f"{CONFIGURATIONS}/{each}")]
        for place in places:
            named = re.findall(
                r"^[ \t]*data_directory\s*+=?\s*+'(.*?)'", read_text_or_empty(f"{place}/postgresql.conf"), re.MULTILINE
            )
            if named and os.path.realpath(named[-1]) == os.path.realpath(self.path):
                return place
        usual = f"{CONFIGURATIONS}/{self.version}/{os.path.basename(self.path)}"
        return (
            usual
            if usual in places and not re.search(r"(?m)^[ \t]*data_directory", read_text_or_empty(f"{usual}/postgresql.conf"))
            else ""
        )

    def config_file_path(self) -> str:
        """Return the path of postgresql.conf."""
        own = self.path_inside("postgresql.conf")
        return (
            own
            if os.path.exists(own) or not self.debian_config_directory()
            else f"{self.debian_config_directory()}/postgresql.conf"
        )

    def update_auto_conf(self, **settings: str | None) -> bool:
        """Change settings in postgresql.auto.conf, also while no server runs; None removes one. Returns whether it changed."""
        path = self.path_inside("postgresql.auto.conf")
        before = read_text_or_empty(path).splitlines()
        lines = [line for line in before if line.partition("=")[0].strip().lower() not in settings]
        for name, value in settings.items():
            if value is not None:
                lines.append(f"{name} = '" + value.replace("\\", "\\\\").replace("'", "''") + "'")
        if changed := sorted(lines) != sorted(before):
            self.write_atomically(path, "".join(f"{line}\n" for line in lines))
        return changed
