"""The import contracts in setup.cfg, checked by import-linter."""

import re
import subprocess
import sys
from pathlib import Path

TOP = Path(__file__).resolve().parent.parent


def test_every_room_keeps_to_its_floor() -> None:
    program = Path(sys.executable).parent / "lint-imports"
    done = subprocess.run([str(program), "--no-cache"], cwd=TOP, capture_output=True, text=True, check=False, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr
    assert " kept, 0 broken" in done.stdout


def test_the_daemon_only_asks_the_core_questions() -> None:
    """core/questions.py has all that these rooms may know. The journal is exempt: it saves and restores the whole state."""
    rooms = ("daemon", "effects", "engine", "history", "wire/control")
    files = [path for room in rooms for path in (TOP / "corolistener" / room).rglob("*.py")]
    files.remove(TOP / "corolistener/engine/journal.py")
    assert [path.name for path in files if re.search(r"core\.state\b", path.read_text())] == []
