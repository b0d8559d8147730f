"""The drop-in that keeps a member awake, and what `check` says about sleep.conf. tests/lab/rack/test_sleep.py has systemd."""

import pytest

from corolistener.cli.checks.host import sleep_finding
from corolistener.host import sleep, systemd

MAIN = "# /etc/systemd/sleep.conf\n[Sleep]\n#AllowSuspend=yes\n"
OURS = f"# /etc/systemd/sleep.conf.d/zz-corolistener.conf\n{sleep.TEXT.decode()}"
LATER = "/run/systemd/sleep.conf.d/zzz.conf"


@pytest.fixture
def drop_in(tmp_path, monkeypatch):
    monkeypatch.setattr(sleep, "DROP_IN", tmp_path / "sleep.conf.d/ours.conf")
    monkeypatch.setattr(systemd, "is_running", lambda: True)
    return sleep.DROP_IN


def test_every_kind_of_sleep_is_forbidden_until_the_host_leaves(drop_in):
    sleep.forbid()
    earlier = "AllowSuspend=yes\nAllowHibernation=yes\nAllowHybridSleep=yes\nAllowSuspendThenHibernate=yes\n"
    assert len(sleep.permissive_settings(earlier)) == 4
    assert sleep.permissive_settings(earlier + drop_in.read_text()) == {}
    sleep.allow()
    assert not drop_in.parent.exists()


def test_the_users_file_is_neither_replaced_nor_deleted(drop_in):
    sleep.forbid()
    edited = drop_in.read_text() + "HibernateDelaySec=1h\n"
    drop_in.write_text(edited)
    sleep.forbid()
    sleep.allow()
    assert drop_in.read_text() == edited


@pytest.mark.parametrize("configuration", [MAIN + OURS, MAIN + "AllowSuspend = off\nAllowHibernation=False\n"])
def test_check_accepts_any_file_that_forbids_sleep(configuration):
    assert sleep_finding(configuration).level == "ok"


def test_check_names_the_missing_file(drop_in):
    found = sleep_finding(MAIN)
    assert (found.level, found.path) == ("error", str(drop_in))
    assert "systemctl restart corolistener" in found.text


def test_check_names_the_file_that_overrides_ours(drop_in):
    sleep.forbid()
    found = sleep_finding(f"{MAIN}{OURS}\n# {LATER}\n[Sleep]\nAllowHybridSleep=yes\n")
    assert (found.level, found.path) == ("error", LATER)
    assert "set AllowHybridSleep=no" in found.text
