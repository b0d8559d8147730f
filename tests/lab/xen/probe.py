"""Runs in dom0 for record.py: takes the guest through its states, and prints what libvirt and `xl` answer in each.

It uses nothing of corolistener. `probe.py source` is the tour; `probe.py target` watches the guest arrive.
"""

import json
import subprocess
import sys
import threading
import time
from pathlib import Path

import libvirt

URI, PEER = "xen:///system", "xen+tcp://10.77.0.2/system"
DEFINITION = libvirt.VIR_DOMAIN_XML_INACTIVE | libvirt.VIR_DOMAIN_XML_SECURE
MIGRATABLE = libvirt.VIR_DOMAIN_XML_MIGRATABLE | libvirt.VIR_DOMAIN_XML_SECURE
CALLS = (
    *(("XMLDesc", flags) for flags in (0, DEFINITION, MIGRATABLE, DEFINITION | MIGRATABLE)),
    *((name,) for name in ("name", "UUIDString", "isPersistent", "autostart", "hasManagedSaveImage", "info")),
    *((name,) for name in ("snapshotNum", "controlInfo", "jobStats")),
    ("metadata", libvirt.VIR_DOMAIN_METADATA_ELEMENT, "urn:corolistener:copy:1", libvirt.VIR_DOMAIN_AFFECT_LIVE),
)
REFUSE = Path("/run/refuse")
found = {"states": {}, "steps": {}, "refusals": {}}
events = []


def answer(call, *args):
    try:
        return call(*args)
    except libvirt.libvirtError as error:
        return {"error": error.get_error_code(), "text": error.get_error_message()}


def xl(*words):
    return subprocess.run(["xl", *words], capture_output=True, text=True, check=True).stdout


def brief(name="web"):
    domain = connection.lookupByName(name)
    return {"ID": domain.ID(), "isActive": domain.isActive(), "state": domain.state(), "jobInfo": domain.jobInfo()[:1]}


def look(name="web"):
    """Return all answers about one moment, or None if the state has changed meanwhile."""
    before, domain = brief(name), connection.lookupByName(name)
    answers = {" ".join(map(str, call)): answer(getattr(domain, call[0]), *call[1:]) for call in CALLS}
    answers["xl"] = xl("list", "-v")
    return {**before, **answers} if brief(name) == before else None


def during(name, work):
    """Run `work`, and record each state in which libvirt has a job for the guest."""
    thread, seen = threading.Thread(target=work), {}
    thread.start()
    while thread.is_alive():
        now = answer(look)
        if now and "error" not in now and now["jobInfo"] != [0]:
            row = [line.split()[4].replace("r-", "--").replace("b", "-") for line in now["xl"].splitlines()[2:]]
            seen.setdefault(str((now["isActive"], now["state"], row)), now)
        time.sleep(0.2)
    found["states"].update({f"{name} {number}": each for number, each in enumerate(seen.values(), 1)})


def step(command, work, to, meanwhile=""):
    """Record that `command` leads from the last state to the state `to`, and libvirt's events on the way."""
    events.clear()
    during(meanwhile, work) if meanwhile else work()
    time.sleep(1)
    found["states"].setdefault(to, look())
    found["steps"][f"{step.last}: {command}"] = {"to": to, "events": list(events)}
    step.last = to


def until_stop(work):
    def wait():
        work()
        while not any(event[0] == libvirt.VIR_DOMAIN_EVENT_STOPPED for event in events):
            time.sleep(0.2)

    return wait


def booted():
    def sector():
        return subprocess.check_output(["dd", "if=/dev/vdb", "iflag=direct", "skip=1", "count=1", "status=none"])

    before = sector()
    while sector() == before:
        time.sleep(2)


def label(web):
    web.setMetadata(libvirt.VIR_DOMAIN_METADATA_ELEMENT, '<copy generation="3"/>', "coro", "urn:corolistener:copy:1", 1)


def source():
    found["host"] = {"getInfo": connection.getInfo(), "getType": connection.getType(), "Domain-0": look("Domain-0")}
    found["versions"] = {"libvirt": connection.getLibVersion(), "xen": connection.getVersion()}
    web = connection.defineXML(Path("/root/web.xml").read_text())
    step.last, found["states"]["off"] = "off", look()
    step("createWithFlags", lambda: (web.createWithFlags(libvirt.VIR_DOMAIN_START_PAUSED), label(web)), "paused")
    step("resume", lambda: (web.resume(), booted()), "running")
    step("xl pause", lambda: xl("pause", "web"), "paused by xl")
    step("xl unpause", lambda: xl("unpause", "web"), "running")
    step("suspend", web.suspend, "paused")
    step("xl unpause", lambda: xl("unpause", "web"), "unpaused by xl")
    step("suspend", web.suspend, "unpaused by xl")
    step("xl pause", lambda: xl("pause", "web"), "paused")
    step("xl pause", lambda: xl("pause", "web"), "paused twice")
    step("resume", web.resume, "paused by xl")
    step("xl unpause", lambda: xl("unpause", "web"), "running")
    found["refusals"]["abortJob"] = answer(web.abortJob)
    for flag in ("ABORT_ON_ERROR", "UNSAFE", "TLS"):
        flags = libvirt.VIR_MIGRATE_PEER2PEER | getattr(libvirt, f"VIR_MIGRATE_{flag}")
        found["refusals"][flag] = answer(web.migrateToURI3, PEER, {}, flags)
    found["refusals"]["persistent_xml"] = answer(web.migrateToURI3, PEER, {"persistent_xml": ""}, libvirt.VIR_MIGRATE_PEER2PEER)
    step("reboot", until_stop(web.reboot), "rebooted", "rebooting")
    booted()
    REFUSE.touch()
    step("reboot, refused by the hook", until_stop(web.reboot), "not rebooted")
    REFUSE.unlink()
    step("create", lambda: (web.create(), booted()), "started by hand")
    step("shutdown", until_stop(web.shutdown), "shut down")
    web.create(), label(web), booted()
    libvirt.open(PEER).defineXML(web.XMLDesc(DEFINITION))
    flags = libvirt.VIR_MIGRATE_LIVE | libvirt.VIR_MIGRATE_PEER2PEER | libvirt.VIR_MIGRATE_PAUSED
    web.migrateToURI3(PEER, {"migrate_uri": "tcp://10.77.0.2"}, flags)


def target():
    def wait():
        while not any(event[0] == libvirt.VIR_DOMAIN_EVENT_SUSPENDED for event in events):
            time.sleep(0.2)

    while not connection.listDefinedDomains():
        time.sleep(1)
    during("arriving", wait)
    found["states"]["arrived"] = look()


def turn():
    while True:
        libvirt.virEventRunDefaultImpl()


if __name__ == "__main__":
    libvirt.registerErrorHandler(lambda *_: None, None)
    libvirt.virEventRegisterDefaultImpl()
    threading.Thread(target=turn, daemon=True).start()
    connection = libvirt.open(URI)
    connection.domainEventRegisterAny(None, 0, lambda _, domain, *told: events.append([*told[:2], domain.ID()]), None)
    {"source": source, "target": target}[sys.argv[1]]()
    print(json.dumps(found))
