"""The options of DRBD on which safety rule 52 rests. Only the rack shows what they do."""

import re

import pytest

from corolistener.effects.mirror import resource_file
from corolistener.effects.mirror.run_files import Record

RECORD = Record("web", "id", 3, 1, 1, 8 << 20, 4 << 20, "fd00::1 fd00::2")
TUNING = {"resync-rate", "c-fill-target", "c-min-rate", "c-max-rate", "max-buffers"}
TIMERS = {"timeout", "ping-int", "ping-timeout", "connect-int"}
ALWAYS = {
    "protocol": "C",
    "fencing": "resource-and-stonith",
    "on-no-data-accessible": "suspend-io",
    "allow-two-primaries": "yes",
    "cram-hmac-alg": "sha256",
    "shared-secret": '"secret"',
    "size": "4096K",
    "al-extents": "6433",
}
EIGHT = {"on-io-error": "call-local-io-error"}
NINE = {"on-io-error": "detach", "auto-promote": "no", "quorum": "off"}


def text(nine=False):
    return resource_file.render_config(RECORD, "vg0", "/a handler", "secret", nine)


@pytest.mark.parametrize(("nine", "own"), [(False, EIGHT), (True, NINE)], ids=["8.4", "9"])
def test_all_other_options_keep_drbds_safe_defaults(nine, own):
    """A further option could drop flushes, or resolve a split brain by discarding a copy."""
    sections = "".join(re.findall(r"(?:options|disk|net) \{(.*)\}", text(nine)))
    options = re.findall(r"([\w-]+) ?([^;]*);", sections)
    assert {name: value for name, value in options if name not in TUNING | TIMERS} == ALWAYS | own


def test_each_handler_is_asked_without_a_timeout():
    for event in ("fence-peer", "before-resync-source", "unfence-peer", "local-io-error"):
        assert f""" {event} "'/a handler' {event}; exit";""" in text()
    assert re.findall(r"cmd-timeout-\w+ (\d+)", text()) == ["0", "0", "0"]


def test_the_second_host_has_its_own_volumes_and_address():
    assert "device minor 7403;" in text()
    assert ' disk "/dev/vg0/mirror-web";' in text()
    assert 'meta-disk "/dev/vg0/mirror-web.meta";' in text()
    assert 'on "_this_host" { address ipv6 [fd00::2]:7403; node-id 1; }' in text(nine=True)
    assert 'on "_peer" { address ipv6 [fd00::1]:7403; node-id 0; }' in text(nine=True)


def test_no_copy_of_another_mirror_or_cluster_knows_the_secret():
    assert len({resource_file.derive_shared_secret(key, name) for key in (b"a", b"b") for name in ("old", "new")}) == 4
