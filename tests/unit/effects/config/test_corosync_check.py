"""Validates a new corosync.conf with the real corosync binary. The files describe a single-node cluster on this machine."""

from pathlib import Path

import pytest

from corolistener.effects.config.corosync_check import why_config_is_rejected, why_only_new_is_rejected

GOOD = b"""totem {
\tversion: 2
\tcluster_name: alone
}
nodelist {
\tnode {
\t\tring0_addr: 127.0.0.1
\t\tnodeid: 1
\t\tname: a
\t}
}
quorum {
\tprovider: corosync_votequorum
}
"""
KEYLESS = GOOD.replace(b"version: 2", b"version: 2\n\tcrypto_cipher: aes256\n\tcrypto_hash: sha256\n\tkeyfile: /no/key")
NO_KEY = "Could not open /no/key: No such file or directory"


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("corolistener.effects.config.corosync_check.LIMIT_S", 60)


def test_what_corosync_says() -> None:
    assert why_config_is_rejected(GOOD) == ""
    assert why_config_is_rejected(KEYLESS) == NO_KEY


def test_only_a_file_that_is_worse_is_refused() -> None:
    assert why_only_new_is_rejected(GOOD, KEYLESS) == NO_KEY
    assert why_only_new_is_rejected(GOOD, GOOD) == ""
    assert why_only_new_is_rejected(KEYLESS, KEYLESS) == "", "the present file is no better"
    assert why_only_new_is_rejected(b"totem {\n", KEYLESS) == "", "the present file cannot be parsed"


def test_corosyncs_log_stays_as_it_is(tmp_path: Path) -> None:
    """The check must not write to corosync's log, where it would leave a misleading message that corosync is exiting."""
    log = tmp_path / "corosync.log"
    assert why_config_is_rejected(GOOD + f"logging {{\n\tto_logfile: yes\n\tlogfile: {log}\n}}\n".encode()) == ""
    assert not log.exists()
