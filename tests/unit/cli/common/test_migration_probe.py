"""Security drivers, with libvirt's test hypervisor. tests/lab/vms/test_would_migrate.py has the other objections."""

from dataclasses import replace
from pathlib import Path

from corolistener.cli.common.migration_probe import find_host_mismatch
from corolistener.effects.vm.drivers import peers

VM = "<domain type='test'><name>{}</name><memory>1024</memory><os><type>hvm</type></os>{}</domain>"
LABEL = "<seclabel type='static' model='testSecurity'><label>guest</label></seclabel>"


def test_a_missing_driver_stops_only_the_vms_with_its_label(tmp_path: Path) -> None:
    node = tmp_path / "node.xml"
    node.write_text(f"<node>{VM.format('confined', LABEL)}{VM.format('free', '')}</node>")
    source = peers.query_host_facts(f"test://{node}")
    hosts = {1: source, 2: replace(source, uuid="another", drivers=frozenset())}
    found = find_host_mismatch((1, 2), hosts, {1: peers.query_vm_security_labels(f"test://{node}")}, {2: "n2"})
    assert found.why.startswith("n2 lacks the security driver testSecurity")
    assert found.prevents_migration_of("confined")
    assert not found.prevents_migration_of("free")
    assert find_host_mismatch((2, 1), hosts, {}, {}) is None
