"""What `check` says about the DRBD of the next boot."""

from corolistener.cli.checks import mirror_host

OWN = "kernel/drivers/block/drbd/drbd.ko.xz: kernel/lib/lru_cache.ko.xz\n"
OF_DKMS = "updates/dkms/drbd.ko.xz:\nupdates/dkms/drbd_transport_tcp.ko.xz: updates/dkms/drbd.ko.xz\n"


def test_drbd_9_is_named_for_each_kernel_that_has_it(tmp_path, monkeypatch):
    def install(kernel, modules):
        (tmp_path / kernel).mkdir()
        (tmp_path / kernel / "modules.dep").write_text(modules)

    monkeypatch.setattr(mirror_host, "MODULES", tmp_path)
    monkeypatch.setattr(mirror_host, "LOADED", tmp_path / "drbd")
    install("6.1.0-1", OWN)
    assert mirror_host.drbd_9_risk() == ""
    install("6.1.0-2", OF_DKMS)
    assert mirror_host.drbd_9_risk().startswith("DRBD 9 is installed for Linux 6.1.0-2: mirrors were never tried with it")
    (tmp_path / "drbd").write_text("version: 9.2.12 (api:2/proto:118-122)\n")
    assert "remove" not in mirror_host.drbd_9_risk()
