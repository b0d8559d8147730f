"""A stand-in for libvirt with one instance, `web`, for the races of a migration. drivers/test_qemu.py has the real libvirt."""

import contextlib
from pathlib import Path

import libvirt

from corolistener.core.protocol.actions import MigrateVm, ResumeVm, StopVm, SuspendVm
from corolistener.core.protocol.reasons import Reason
from corolistener.effects.vm import jobs, operations
from corolistener.effects.vm.connections import Lines
from corolistener.effects.vm.drivers.qemu import Qemu
from unit.effects.vm.stages import UNTIL

MIGRATE = MigrateVm(0, "web", 2, "192.0.2.2", UNTIL, Reason.ORDERED, paused=True)
RESUME = ResumeVm(0, "web", UNTIL, Reason.PLACED)
SUSPEND = SuspendVm(0, "web", Reason.LEASE_ENDED)
STOP = StopVm(0, "web", Reason.OUTDATED)

RUNS = (libvirt.VIR_DOMAIN_RUNNING, libvirt.VIR_DOMAIN_RUNNING_BOOTED)
PAUSED = (libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_USER)
IN_MIGRATION = (libvirt.VIR_DOMAIN_PAUSED, libvirt.VIR_DOMAIN_PAUSED_MIGRATION)
OFF = (libvirt.VIR_DOMAIN_SHUTOFF, libvirt.VIR_DOMAIN_SHUTOFF_DESTROYED)
SENDS = libvirt.VIR_DOMAIN_JOB_OPERATION_MIGRATION_OUT
RECEIVES = libvirt.VIR_DOMAIN_JOB_OPERATION_MIGRATION_IN


def error_of(code, text="refused"):
    error = libvirt.libvirtError(text)
    error.err = (code, 0, text, 2, "", None, None, -1, -1)
    return error


def write_status(reason, body="", state="paused"):
    """Write libvirt's status file of the instance. The fixture `status_files` must be in use."""
    Path(jobs.STATUS, "web.xml").write_text(f"<domstatus state='{state}' reason='{reason}' pid='7'>{body}</domstatus>")


class Libvirt:
    """Stands for the connection and the domain.

    - `job`: the operation of libvirt's job, or None.
    - `meanwhile`: by the name of a call, what happens once before that call takes effect.
    - `sent`: the parameters and the flags of each migration.
    """

    def __init__(self, condition=RUNS, job=None, devices=""):
        self.condition = condition
        self.job = job
        self.devices = devices
        self.label = ""
        self.persistent = True
        self.version = 9_000_000
        self.meanwhile = {}
        self.sent = []
        self.lines = Lines("", print)
        self.lines.borrow_connection = lambda: contextlib.nullcontext(self)
        self.call = operations.Call(self.lines, lambda *_: "", Qemu())
        constant = {"name": "web", "UUIDString": "u", "ID": 1, "lookupByName": self, "connect": self, "metadata": ""}
        for method, value in (constant | {"controlInfo": [libvirt.VIR_DOMAIN_CONTROL_OK], "undefineFlags": 0}).items():
            setattr(self, method, lambda *_, value=value: value)

    def before(self, call):
        self.meanwhile.pop(call, lambda: None)()

    def XMLDesc(self, _):
        self.before("XMLDesc")
        head = "<name>web</name><uuid>u</uuid><memory>1024</memory>"
        return f"<domain type='kvm'>{head}<metadata>{self.label}</metadata><devices>{self.devices}</devices></domain>"

    def setMetadata(self, kind, element, key, uri, flags):
        self.before("setMetadata")
        tag = element and element[1:].split()[0]
        self.label = element.replace(tag, f"{key}:{tag} xmlns:{key}='{uri}'", 1) if element else ""

    def getLibVersion(self):
        return self.version

    def isPersistent(self):
        return self.persistent

    def isActive(self):
        return self.condition != OFF

    def state(self):
        return self.condition

    def suspend(self):
        self.condition = PAUSED

    def resume(self):
        self.before("resume")
        self.condition = RUNS

    def destroy(self):
        self.before("destroy")
        self.condition = OFF

    def jobStats(self):
        if self.job == RECEIVES:
            raise error_of(libvirt.VIR_ERR_OPERATION_UNSUPPORTED)
        return {} if self.job is None else {"operation": self.job}

    def jobInfo(self):
        self.before("jobInfo")
        return [libvirt.VIR_DOMAIN_JOB_UNBOUNDED if self.jobStats() else libvirt.VIR_DOMAIN_JOB_NONE]

    def abortJob(self):
        self.before("abortJob")
        if self.job is not None:
            self.fail_job()

    def fail_job(self):
        """libvirt resumes the guest after a failed migration, even if it was suspended meanwhile."""
        self.job = None
        self.condition = RUNS

    def migrateToURI3(self, uri, parameters, flags):
        self.sent.append((parameters, flags))
        self.before("migrateToURI3")
        self.condition = OFF
