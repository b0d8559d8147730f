"""An isolation with a real block. A shell stands in for QEMU, and files for the freezer and the NFS client's parameters."""

from .test_block import play, pytestmark

__all__ = ["pytestmark"]

A_VM = """
import asyncio, pathlib, uuid
from corolistener.core.protocol.actions import EndIsolation, Isolate
from corolistener.core.protocol.isolation_record import IsolatedVms
from corolistener.effects.isolation import ability, effect, freezer, reconnection
from corolistener.errors import EffectError
from corolistener.host import storage_probe
from corolistener.host.nfs.mounts import Share

here = pathlib.Path.cwd()
switch = here / "cgroup.freeze"
switch.write_text("0")
freezer._freeze_file_of = lambda pid: switch
reconnection.TRANSPORTS = here
reconnection.RECOVER = here / "recover_lost_locks"
reconnection.RECOVER.write_text("N")
storage_probe.MOUNTS = str(here / "mounts")

def mount(kind, address):
    (here / "mounts").write_text(f"1 0 8:1 / / rw - ext4 /dev/a rw\\n7 1 0:9 / {here} rw - {kind} a:/b rw,addr={address}\\n")

def daemon():
    made = effect.IsolationEffect(str(here), list)
    made.ability = ability.Ability({"share": Share(NAS, "/b", "host")})
    return made

def isolate(by, patience_s=60):
    effect.CONFIRM_S = patience_s
    asyncio.run(by.perform(Isolate(1, vms)))

def refused(by, why):
    with pytest.raises(EffectError, match=why):
        isolate(by, patience_s=0)

name = str(uuid.uuid4())
vms = IsolatedVms(((name, 1),), ("share",), 0)
guest = "exec 3>image; echo; read line && while kill -0 $PPID; do :; done"
qemu = subprocess.Popen(["sh", "-c", guest, "guest=web", "-uuid", name], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
qemu.stdout.readline()
"""
STORY = """
first = daemon()
for kind, address in (("nfs4", "192.0.2.100"), ("ceph", NAS.address)):
    mount(kind, address)
    refused(first, "cannot be blocked")
assert daemon().record, "the next daemon knows even of an isolation that has failed"
mount("nfs4", NAS.address)
isolate(first)
assert switch.read_text() == "1"
block.refuse_earlier_rules(NAS)

asyncio.run(first.perform(EndIsolation(2, None)))
assert (switch.read_text(), reconnection.RECOVER.read_text(), daemon().record) == ("0", "Y", None)
isolate(first)
assert reconnection.RECOVER.read_text() == "N"

block.remove_rule(NAS)
sh(f"{on_nas} ip link set nas arp off; ip ntable change name arp_cache dev host mcast_probes 500; ip neigh flush dev host")
sh("ip neigh add 192.0.2.77 dev host lladdr 02:00:00:00:00:77")
kernel.send(b"old")
assert not block.is_drained(NAS)
isolate(first, patience_s=0)
sh("ip neigh show dev host | grep -q '192.0.2.77 .*PERMANENT'")

block.remove_rule(NAS)
sh(f"{on_nas} ip link set nas arp on")
kernel, served = connected(701)
sh("tc qdisc add dev host root tbf rate 8bit burst 1600 limit 100000")
kernel.send(bytes(10000))
refused(first, "wait in a queue")
block.refuse_earlier_rules(NAS)
sh("ip link set host down")
isolate(first)

os.write(qemu.stdin.fileno(), b"run\\n")
refused(first, "still executes")
qemu.kill()

(here / "isolation.json").write_text("{")
pytest.raises(EffectError, daemon)
"""


def test_it_is_confirmed_only_while_no_write_can_leave(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    play(A_VM + STORY)
