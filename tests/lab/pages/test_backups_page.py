"""Plays the part of docs/guide/backups.md that needs ssh. tests/lab/rack/test_backups.py plays the rest."""

import pytest

from lab import manual
from lab.install.test_everyday import shell_on
from lab.machine import SHARED
from lab.pages.guests import install_web, playing

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("machine_can")]
HOME = "/run/home"
KEY = """
import paramiko
key = paramiko.ECDSAKey.generate()
key.write_private_key_file('id_ecdsa')
print(key.get_name(), key.get_base64())
"""


def allow_ssh(client, server) -> None:
    """The /root of a node is that of this machine, so root gets another home."""
    public = shell_on(client)(f'mkdir -p {HOME}/.ssh; cd {HOME}/.ssh; /usr/bin/python3 -c "{KEY}"')
    shell_on(server)(f"""
        mkdir -p {HOME}/.ssh
        echo '{public}' >{HOME}/.ssh/authorized_keys
        sed 's,:/root:,:{HOME}:,' /etc/passwd >/run/passwd
        mount --bind /run/passwd /etc/passwd
        dropbearkey -t ecdsa -f /run/host.key
        dropbear -s -r /run/host.key -P /run/dropbear.pid
    """)


def test_a_backup_from_another_node() -> None:
    with playing(2) as (made, typist):
        n1, n2 = made.on
        install_web(made, typist)
        allow_ssh(n2, n1)
        typist.words["/srv/backup"] = SHARED
        (command,) = manual.commands("backups", "Back up from another node")
        assert "Finished successfully" in typist.type(f"HOME={HOME} {command}", on=n2)
        assert (made.cluster.storage.directory / "once/vda.copy.data").stat().st_size
