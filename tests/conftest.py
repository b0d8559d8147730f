"""Makes every run of the suite the same.

Hypothesis, random keys and the hashes of child processes (xdist's workers too) have fixed seeds, unless FRESH_SEEDS=1 is set.
The umask, the locale, the terminal and the systemd unit of the caller do not reach the tests.

Adds `pytest --rewrite`, which writes the present output into the stories and truth tables. A human must check the diff.
"""

import gc
import os
import secrets
from collections.abc import Iterator
from pathlib import Path
from random import Random

import gate
import pytest
from gate import FRESH
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

pytest_plugins = ["support.alone", "support.privileged"]

OF_THE_CALLER = (
    "LC_", "LANGUAGE", "COLUMNS", "LINES", "NO_COLOR",
    "NOTIFY_SOCKET", "WATCHDOG_", "LISTEN_", "INVOCATION_ID", "JOURNAL_STREAM",
)  # fmt: skip

settings.register_profile(
    "patient",
    max_examples=gate.examples(100),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    derandomize=not FRESH,
    database=None,
    print_blob=True,
)
settings.load_profile("patient")
os.environ.setdefault("LAB_QEMU_USER", "libvirt-qemu")  # QEMU as root would hide every missing permission
if not FRESH:
    os.environ.setdefault("PYTHONHASHSEED", "0")
    # Hypothesis also draws the constants of all imported modules, so its examples would depend on which tests ran before.
    providers.is_local_module_file = lambda path: False

os.umask(0o022)
for name in [name for name in os.environ if name.startswith(OF_THE_CALLER)]:
    del os.environ[name]
os.environ["LANG"] = "C.UTF-8"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite", action="store_true", help="write the output of stories and truth tables anew")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        if item.path.is_relative_to(Path(__file__).with_name("lab")):
            gate.mark(item)
        if not gate.is_first(item):
            item.add_marker("rest")


def pytest_collection_finish() -> None:
    gc.freeze()  # or each full collection would walk through all modules and tests


@pytest.fixture(autouse=True)
def fixed_keys(request: pytest.FixtureRequest) -> Iterator[None]:
    """Derive the keys, tokens and nonces that this process makes from the name of the test."""
    with pytest.MonkeyPatch.context() as patch:
        if not FRESH:
            patch.setattr(secrets, "token_bytes", Random(request.node.nodeid).randbytes)
        yield
