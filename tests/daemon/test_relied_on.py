"""Tests which settings a node announces to the other nodes."""

from pathlib import Path

import pytest

from corolistener import __version__
from corolistener.daemon.node.shared_settings import after_reload, relied_on, waiting
from corolistener.settings.schema import Disk, Settings, load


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
        ('[locks]\ndirectory = "/run"\n[fencing]\nwatchdog_device = "/dev/watchdog1"\n', {}),
    ],
)
def test_what_differs_from_the_defaults_is_said_and_the_version_always(tmp_path: Path, text: str, said: dict[str, str]) -> None:
    path = tmp_path / "settings.toml"
    path.write_text(text)
    settings = load(str(path))
    assert dict(relied_on(settings, settings.vms)) == {"version": __version__, **said}


def test_another_name_of_the_disk_needs_no_restart_but_a_first_one_does() -> None:
    none, old, new = (Settings(disk=Disk(device=name)) for name in (None, "/dev/old", "/dev/new"))
    assert (after_reload(new, old).disk, waiting(new, old)) == (new.disk, ())
    assert (after_reload(new, none).disk, waiting(new, none)) == (none.disk, ("disk.device",))
    assert (after_reload(none, old).disk, waiting(none, old)) == (old.disk, ("disk.device",))
