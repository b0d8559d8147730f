"""What commands may import, because imports are most of their cost."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from unit.daemon.serving import Told, serving
from unit.daemon.simulated import simulated

import corolistener
from corolistener.settings import last_good, schema

HEAVY = {
    "argparse",
    "asyncio",
    "cffi",
    "cryptography",
    "dataclasses",
    "libvirt",
    "logging",
    "msgspec",
    "pyroute2",
    "sqlalchemy",
    "tomllib",
    "typing",
}
BINDINGS = ("corolistener.corosync", "_cffi_backend")
SCRIPT = """
import json, sys
before = set(sys.modules)
from corolistener.cli import main
status = main(sys.argv[1:])
print(json.dumps([status, sorted(set(sys.modules) - before)]), file=sys.stderr)
"""


def imported(*words: str) -> tuple[int, set[str], str]:
    """Run the program, and return its exit status, the modules it imported, and its standard output."""
    command = [sys.executable, "-c", SCRIPT, *words]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
    status, modules = json.loads(done.stderr.splitlines()[-1])
    return status, set(modules), done.stdout


def settings(tmp_path: Path) -> str:
    path = tmp_path / "corolistener.toml"
    path.write_text(f'[paths]\nrun = "{tmp_path}/run"\n')
    return str(path)


def started(*words: str, check: bool = True) -> tuple[set[str], str]:
    """Run the program as scripts/corolistener does. Return every module that was imported, and the standard output."""
    command = [sys.executable, "-I", "-S", "-X", "importtime", *words]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=check)
    return {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()[1:] if "|" in line}, done.stdout


def test_with_a_daemon_only_the_c_part_of_socket_is_imported(tmp_path: Path) -> None:
    """Not even `os` or `site`: they take longer than the daemon's answer."""
    main = str(Path(corolistener.__file__).with_name("__main__.py"))
    bare, _ = started("-c", "pass")
    with serving(str(tmp_path / "run"), Told()):
        modules, out = started(main, "-l", "--config", settings(tmp_path))
    assert out.count("joined") == 3
    rooms = {
        "corolistener",
        "corolistener.errors",
        "corolistener.cli",
        "corolistener.cli.common",
        "corolistener.cli.common.listing",
        "corolistener.cli.common.run_directory",
    }
    assert modules - bare == {*rooms, "_socket"}


def test_with_a_daemon_no_c_library_is_opened(tmp_path: Path) -> None:
    with serving(str(tmp_path / "run"), Told()):
        status, modules, out = imported("-l", "--json", "--config", settings(tmp_path))
    assert (status, out.count('"joined"')) == (0, 3)
    assert not modules & HEAVY
    assert not [name for name in modules if name.startswith(BINDINGS)]
    assert not [
        name for name in modules if name.startswith(("corolistener.daemon", "corolistener.effects", "corolistener.settings"))
    ]


def test_without_a_daemon_the_bindings_are_all_there_is(tmp_path: Path) -> None:
    """No `site`, `os`, `enum` or `collections`: together they take longer than corosync's own tool."""
    main = str(Path(corolistener.__file__).with_name("__main__.py"))
    bare, _ = started("-c", "pass")
    modules, _ = started(main, "-l", "--config", settings(tmp_path), check=False)
    assert "corolistener.corosync.cmap_reader" in modules
    foreign = {name for name in modules - bare if not name.startswith("corolistener")}
    assert foreign == {"__future__", "_cffi_backend", "_socket", "itertools", "select"}
    assert not [name for name in modules if name.startswith(("corolistener.wire.control", "corolistener.answers"))]


def test_the_client_library_costs_socket_and_json(tmp_path: Path) -> None:
    script = "import json, socket, sys; before = set(sys.modules); import corolistener.client\n"
    script += "print(sorted(set(sys.modules) - before - {'__future__', 'binascii', 'select', 'struct', '_struct'}))"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert all(name.startswith("corolistener") for name in eval(done.stdout))


def test_the_daemon_starts_without_the_libraries_of_databases() -> None:
    """They are large. A thread imports them later (effects/store/recorder, wire/pull)."""
    script = "import corolistener.daemon.main, sys; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert "corolistener.effects.store.recorder" in done.stdout.split()
    assert not {"sqlalchemy", "alembic", "psycopg2", "cryptography", "tomlkit"} & set(done.stdout.split())


def test_only_the_verb_web_needs_the_libraries_of_the_monitor() -> None:
    """They are optional, and they must not run as root."""
    script = "import sys; sys.modules.update(tornado=None, jinja2=None, prometheus_client=None)\n"
    script += "import corolistener.daemon.main\n"
    script += "from corolistener.cli import verbs; [verbs.module_of(each) for each in verbs.VERBS]"
    subprocess.run([sys.executable, "-c", script], check=True)


def test_the_daemon_starts_without_the_libraries_of_mail_and_http() -> None:
    """A process of its own delivers notifications. ssl cannot be listed here, because asyncio imports it if it can."""
    script = "import sys; sys.modules.update(dict.fromkeys(['smtplib', 'http'])); import corolistener.daemon.main"
    subprocess.run([sys.executable, "-c", script], check=True)


def test_the_daemon_starts_without_libvirt() -> None:
    """A node without VMs does not need to have it."""
    script = "import sys; sys.modules['libvirt'] = None; import corolistener.daemon.main"
    subprocess.run([sys.executable, "-c", script], check=True)


def test_the_daemons_imports_leave_pyroute2_whole() -> None:
    subprocess.run([sys.executable, "-c", "import corolistener.daemon.main; from pyroute2 import IPRoute"], check=True)


def test_status_and_check_import_no_more_rooms_than_they_need() -> None:
    """The self-check pays for these imports every two minutes."""

    def modules_of(*names: str) -> set[str]:
        script = f"import sys, {', '.join(names)}; print(*sys.modules)"
        return set(subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split())

    assert "corolistener.core.protocol.messages" not in modules_of("corolistener.cli.status", "corolistener.text.tolerance")
    assert not {"corolistener.core.questions", "corolistener.core.vms.scope"} & modules_of("corolistener.cli.checks.check")


SCHEMA = {"corolistener.settings.schema", "asyncio", "tomllib"}
MODEL = {"corolistener.core.model.vm", "hashlib", "msgspec"}


@pytest.mark.parametrize(
    ("command", "needless"),
    [
        ("vm list", SCHEMA | MODEL),
        ("plan --lose n1", SCHEMA | MODEL),
        ("vm start web", SCHEMA | MODEL),
        ("vm migrate web --no-wait", SCHEMA | MODEL),
        ("drain n1 --no-wait", SCHEMA | MODEL),
        ("plan --any 1", SCHEMA),
        ("status", SCHEMA),
    ],
)
def test_commands_that_only_ask_the_daemon_skip_the_schema(tmp_path: Path, command: str, needless: set[str]) -> None:
    """The daemon has accepted the settings. These imports would more than double the processor time of the command."""
    path = tmp_path / "corolistener.toml"
    path.write_text(f'[paths]\nrun = "{tmp_path}/run"\nstate = "{tmp_path}/state"\n')
    last_good.save(schema.load(str(path)), str(path))
    story = ("nodes 3", "vms boots=never watchdog=off agents memory=16G", "boot", "settle", "vm create web on n1", "settle")
    with simulated(str(tmp_path / "run"), *story):
        status, modules, _ = imported("--config", str(path), *command.split())
    assert status == 0
    assert not modules & needless
