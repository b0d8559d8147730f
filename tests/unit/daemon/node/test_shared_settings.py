"""Tests which settings a node announces to the other nodes."""

from dataclasses import fields, replace
from operator import attrgetter
from pathlib import Path

import pytest

from corolistener import __version__
from corolistener.daemon.node.shared_settings import keys_awaiting_restart, settings_after_reload, settings_that_must_match
from corolistener.settings.schema import KNOWN, TABLES, Disk, Settings, load
from corolistener.settings.types import LIVE, RESTART, STOP
from corolistener.text import settings_text


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", {}),
        ("[fencing]\ngrace_ms = 2000\n", {}),
        ("[fencing]\ngrace_ms = 3000\n", {"fencing.grace_ms": "3000"}),
        ('[fencing]\nproofs = ["watchdog", "farewell"]\n', {"fencing.proofs": "farewell watchdog"}),
        ("[service]\ntimeout_s = 90\n", {"service.timeout_s": "90.0"}),
        ('[vms]\nuri = "test:///default"\nmanage = "tagged"\n', {"vms.uri": "test:///default", "vms.manage": "tagged"}),
        (
            '[vms]\nuri = "test:///default"\nshared_storage = ["/b", "/a"]\n',
            {"vms.uri": "test:///default", "vms.shared_storage": "/a /b"},
        ),
        ('[cloud]\nip = "192.0.2.1"\ndevice = "br7"\n', {"cloud.ip": "192.0.2.1/32"}),
        ('[cloud]\nip = "192.0.2.1"\nmask = "255.255.255.0"\n', {"cloud.ip": "192.0.2.1/24"}),
        ('[cluster]\non_takeover = "keep"\n[database]\n', {"cluster.on_takeover": "keep", "database": "yes"}),
        ('[service]\nplaced = "/bin/true"\n[disk]\ndevice = "/dev/x"\n', {"service.placed": "yes", "disk": "yes"}),
        ('[xapi]\nconfig = "/etc/xhad.conf"\n[cloud]\nmask = 24\n', {"xapi": "yes"}),
        ('[locks]\ndirectory = "/run"\n[fencing]\nwatchdog_device = "/dev/watchdog1"\n', {}),
    ],
)
def test_what_differs_from_the_defaults_is_said_and_the_version_always(tmp_path: Path, text: str, said: dict[str, str]) -> None:
    path = tmp_path / "settings.toml"
    path.write_text(text)
    settings = load(str(path))
    assert dict(settings_that_must_match(settings)) == {"version": __version__, **said}


def test_another_name_of_the_disk_needs_no_restart_but_a_first_one_does() -> None:
    none, old, new = (Settings(disk=Disk(device=name)) for name in (None, "/dev/old", "/dev/new"))
    assert (settings_after_reload(new, old).disk, keys_awaiting_restart(new, old)) == (new.disk, ())
    assert (settings_after_reload(new, none).disk, keys_awaiting_restart(new, none)) == (none.disk, ("disk.device",))
    assert (settings_after_reload(none, old).disk, keys_awaiting_restart(none, old)) == (old.disk, ("disk.device",))


def test_a_reload_changes_every_key_except_those_that_wait_for_a_restart() -> None:
    started = Settings()
    fresh = replace(started, **{name: table(*["other"] * len(fields(table))) for name, table in TABLES.items()})
    after = settings_after_reload(fresh, started)
    changed = {key for key in KNOWN.keys_with_traits(LIVE | RESTART | STOP) if attrgetter(key)(after) == "other"}
    assert changed == set(KNOWN.keys_with_traits(LIVE | STOP)) >= {"vms.tolerate", "control.shutdown_timeout_ms"}
    assert (after.cluster.pull_port, after.store.url, after.vms.uri) == (started.cluster.pull_port, None, None)
    assert list(keys_awaiting_restart(fresh, started)) == KNOWN.keys_with_traits(RESTART | STOP)


def test_the_advice_to_stop_is_given_for_the_keys_that_need_it() -> None:
    assert [
        key for key in KNOWN.keys_with_traits(RESTART | STOP) if key.startswith(settings_text.WATCHDOG)
    ] == KNOWN.keys_with_traits(STOP)
