"""The import contracts in setup.cfg, checked by import-linter."""

import re
import subprocess
import sys
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]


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


def test_the_tests_mirror_the_source() -> None:
    """Each package has a folder in tests/unit. A file in it is named after a module or folder beside its subject, or after the
    folder itself, with a topic after the name if needed."""
    strays = []
    for package in (TOP / "corolistener").glob("*/__init__.py"):
        files = list((TOP / "tests/unit" / package.parent.name).rglob("test_*.py"))
        assert files, f"tests/unit/{package.parent.name} has no test"
        for file in files:
            folder = TOP / "corolistener" / file.parent.relative_to(TOP / "tests/unit")
            subjects = (folder, *folder.glob("[a-z]*"), *file.parent.glob("*.py"))  # tests/unit/sim/runs has modules of its own
            names = [path.stem.rstrip("_") for path in subjects if path.exists()]
            if not any(f"{file.stem}_".startswith(f"test_{name}_") for name in names):
                strays.append(str(file.relative_to(TOP)))
    assert strays == []
