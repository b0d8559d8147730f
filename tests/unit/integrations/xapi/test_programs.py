"""The files of the stack."""

from corolistener.integrations.xapi import programs


def test_xostor_may_hold_the_state_file():
    content, _ = programs.stack_files("/run/corolistener", "/usr/bin/corolistener", "/etc/settings.toml")["ha_supported_srs"]
    assert b"linstor" in content.split()
