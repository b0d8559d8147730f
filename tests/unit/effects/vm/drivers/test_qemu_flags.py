"""What flags do to a guest and to its TPM state. libvirt is a stand-in that obeys them; test_qemu.py has the real one."""

import contextlib
import socket
from types import SimpleNamespace

import libvirt
import libvirt_qemu
import pytest

from corolistener.core.model.vm import Vm
from corolistener.core.protocol.actions import MigrateVm, StartVm, StopVm
from corolistener.core.protocol.events import Result
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.vm import operations, sending
from corolistener.effects.vm.drivers.qemu import Qemu
from corolistener.effects.vm.settings import Target
from unit.effects.vm.stages import UNTIL

TPM = "<tpm><backend type='emulator' version='2.0'/></tpm>"


class Libvirt:
    """Stands for the connection and its only domain."""

    def __init__(self, devices):
        self.xml = (
            f"<domain type='kvm'><name>web</name><uuid>u</uuid><memory>1024</memory><devices>{devices}</devices></domain>"
        )
        self.active = False
        self.has_run = False
        self.defined = True
        self.has_tpm_state = True
        lines = SimpleNamespace(borrow_connection=lambda: contextlib.nullcontext(self))
        self.call = operations.Call(lines, lambda *_: "", Qemu())
        constant = {"name": "web", "ID": 1, "getLibVersion": 9_000_000, "lookupByName": self, "connect": self}
        for method, value in (constant | dict.fromkeys(("hasManagedSaveImage", "autostart", "setMetadata"))).items():
            setattr(self, method, lambda *_, value=value: value)

    def XMLDesc(self, _):
        return self.xml

    def state(self):
        return [libvirt.VIR_DOMAIN_RUNNING, 0]

    def isActive(self):
        return self.active

    def isPersistent(self):
        return self.defined

    def createWithFlags(self, flags):
        self.active = True
        self.has_run = not flags & libvirt.VIR_DOMAIN_START_PAUSED

    def createXML(self, _, flags):
        self.createWithFlags(flags)
        return self

    def destroy(self):
        self.active = False

    def undefineFlags(self, flags):
        self.defined = False
        if not flags & libvirt.VIR_DOMAIN_UNDEFINE_KEEP_TPM:
            self.has_tpm_state = False

    def migrateToURI3(self, uri, parameters, flags):
        self.active = False
        if flags & libvirt.VIR_MIGRATE_UNDEFINE_SOURCE:
            self.undefineFlags(0)

    def start(self):
        outcome = operations.start_vm_paused(self.call, StartVm(0, Vm("web", 1), 1, UNTIL, Reason.PLACED), None, None, 1)
        assert outcome.result is Result.DONE
        return dict(outcome.facts)


@pytest.mark.parametrize("adapted", [False, True], ids=["plain", "adapted"])
def test_a_start_runs_no_code_of_the_guest(adapted):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        host = Libvirt(f"<graphics type='vnc' port='{taken.getsockname()[1]}' autoport='no'/>" if adapted else "")
        assert ("adapted" in host.start()) is adapted
    assert host.active
    assert not host.has_run


@pytest.mark.skipif(not operations.KEEP_TPM, reason="needs libvirt 8.9")
@pytest.mark.parametrize("live", [True, False], ids=["migrated", "stopped"])
def test_the_tpm_state_outlasts_a_move(monkeypatch, live):
    def monitor(_, command, *__):
        return '{"return": {"edges": []}}' if "block-graph" in command else '{"return": []}'

    monkeypatch.setattr(libvirt_qemu, "qemuMonitorCommand", monitor)
    host = Libvirt(TPM)
    host.start()
    if live:
        sending.migrate_vm(host.call, MigrateVm(0, "web", 2, "192.0.2.2", UNTIL, Reason.ORDERED), Target("", "", unsafe=False))
    else:
        operations.stop_vm(host.call, StopVm(0, "web", Reason.MOVED))
    assert not host.defined
    assert host.has_tpm_state
