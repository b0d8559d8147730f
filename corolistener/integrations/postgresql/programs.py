"""Runs PostgreSQL's programs and systemctl."""

import os
import re
from typing import NamedTuple

from corolistener.integrations.postgresql.contract import Failure
from corolistener.integrations.postgresql.directory import Directory


class Ended(NamedTuple):
    """The exit status and the output of a program."""

    code: int
    out: str
    err: str

    @property
    def why(self) -> str:
        """The first error in the output. The last line of pg_basebackup is only about its clean-up."""
        lines = [line.strip() for line in (self.err or self.out).splitlines() if line.strip()]
        errors = [line for line in lines if re.search(r"\b(error|fatal):", line, re.IGNORECASE)]
        if errors:
            return errors[0]
        if lines:
            return lines[-1]
        return f"exit {self.code}"


def run_postgresql_program(data: Directory, name: str, *words: str, stdin: str = "") -> Ended:
    """Run a program of PostgreSQL as the owner of the data. Raises Failure if it is not installed."""
    environment = {"PATH": os.environ.get("PATH", "/usr/bin:/bin"), "LANG": "C.UTF-8", "HOME": data.owner.pw_dir}
    if data.password_file:
        environment["PGPASSFILE"] = data.password_file
    try:
        return _run_as_user((data.program_path(name), *words), environment, data.owner.pw_uid, data.owner.pw_gid, None, stdin)
    except OSError as error:
        raise Failure(f"{name}: {error.strerror}: install PostgreSQL") from None


def run_systemctl(*words: str, within_s: float | None = 5) -> Ended:
    """Run systemctl as the user who started this program."""
    try:
        return _run_as_user(("systemctl", *words), None, os.getuid(), os.getgid(), within_s)
    except OSError as error:
        return Ended(1, "", f"systemctl: {error.strerror}")


def _run_as_user(
    words: tuple[str, ...], environment: dict[str, str] | None, uid: int, gid: int, within_s: float | None, stdin: str = ""
) -> Ended:
    import subprocess  # a promotion of a running standby starts no program

    try:
        done = subprocess.run(
            words,
            input=stdin,
            capture_output=True,
            errors="replace",
            env=environment,
            cwd="/",
            timeout=within_s,
            check=False,
            user=uid if os.getuid() == 0 else None,
            group=gid if os.getuid() == 0 else None,
        )
    except subprocess.TimeoutExpired:
        return Ended(1, "", f"no end within {within_s} s")
    return Ended(done.returncode, done.stdout, done.stderr)
