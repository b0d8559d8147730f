"""Only a mount whose writes all take one known connection suits an isolation."""

import pytest

from corolistener.host import storage_probe
from corolistener.host.nfs.mounts import are_isolatable_on_one_server, require_isolatable_share

OPTIONS = "rw,vers=4.2,rsize=131072,hard,proto=tcp,timeo=600,sec=sys,local_lock=none,addr=198.51.100.10"


@pytest.fixture
def mount(tmp_path, monkeypatch):
    table = tmp_path / "mountinfo"
    monkeypatch.setattr(storage_probe, "MOUNTS", str(table))
    return lambda options: table.write_text(f"40 1 0:40 / /srv/vms rw - nfs4 nas:/tank/my\\040vms {options}\n")


def test_the_place_on_the_server(mount):
    mount(f"{OPTIONS},port=2050")
    share = require_isolatable_share("/srv/vms/beats")
    assert (share.server, share.path) == (("198.51.100.10", 2050), "/tank/my vms/beats")
    assert share.client.startswith("Linux NFSv4.2 ")


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        ("4.2", "3", "NFS 4.1 or 4.2"),
        ("4.2", "4.0", "NFS 4.1 or 4.2"),
        ("hard", "soft", "hard"),
        ("tcp", "tcp6", "proto=tcp"),
        ("tcp", "rdma", "proto=tcp"),
        ("sys", "krb5", "sec=sys"),
        ("rw", "rw,max_connect=2", "max_connect"),
        ("rw", "rw,noresvport", "noresvport"),
        ("198.51.100.10", "127.0.0.1", "this machine"),
    ],
)
def test_another_mount_is_refused_with_its_reason(mount, old, new, why):
    mount(OPTIONS.replace(old, new))
    with pytest.raises(OSError, match=why):
        require_isolatable_share("/srv/vms")


def test_pnfs_is_refused(mount, tmp_path, monkeypatch):
    mount(OPTIONS)
    stats = tmp_path / "mountstats"
    stats.write_text("device nas:/a mounted on /srv/vms with fstype nfs4\n\tnfsv4:\tsessions,pnfs=LAYOUT_NFSV4_1_FILES\n")
    monkeypatch.setattr("corolistener.host.nfs.mounts.MOUNT_STATS", str(stats))
    with pytest.raises(OSError, match="pNFS"):
        require_isolatable_share("/srv/vms")


def test_a_heartbeat_disk_may_be_elsewhere(mount):
    other = OPTIONS.replace("100.10", "100.11")
    mount(f"{OPTIONS}\n41 1 0:41 / /srv/other rw - nfs4 other:/tank {other}")
    assert are_isolatable_on_one_server(["/srv/vms/beats", "/srv/vms"])
    assert not are_isolatable_on_one_server(["/srv/other/beats", "/srv/vms"])
    assert not are_isolatable_on_one_server(["/dev/sdb", "/srv/vms"])


def test_a_second_address_of_the_server_is_refused(mount, tmp_path, monkeypatch):
    def connect(name, address):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "dstaddr").write_text(f"{address}\n\0")

    mount(OPTIONS)
    monkeypatch.setattr("corolistener.host.nfs.mounts.SWITCHES", str(tmp_path))
    connect("switch-0/xprt-0-tcp", "198.51.100.10")
    connect("switch-0/xprt-1-tcp", "198.51.100.10")
    connect("switch-1/xprt-2-tcp", "198.51.100.20")
    assert are_isolatable_on_one_server(["/srv/vms"])
    connect("switch-0/xprt-3-tcp", "198.51.100.11")
    with pytest.raises(OSError, match=r"also go to 198\.51\.100\.11"):
        require_isolatable_share("/srv/vms")
