"""The kinds of storage, each with Debian's server and client and their defaults, set up as docs/guide/storage.md says.

Each has:

    serve     shell lines that set the server up
    attach    shell lines that give a node the storage
    create    shell lines that put the guest's image on it, from one node
    reach     shell lines that succeed once a node reaches the storage again; they attach what could not be attached at boot
    init      options of `corolistener init`
    settings  the settings that it needs
    disk      the disk in the VM's definition
"""

import subprocess
from collections.abc import Callable
from typing import ClassVar

from lab.cluster import Cluster
from lab.guest import COUNTS, SECTOR
from lab.host import Host
from lab.machine import CHECKOUT, SHARED, Machine
from lab.rack.computer import LIMIT_S, RING, STORAGE, Computer
from lab.rack.witness import sector_of

SERVER = 10
ADDRESS = f"{STORAGE.prefix}.{SERVER}"
IMAGE = "/mnt/guest.img"
"""The guest's first image, as every computer sees it."""
DRIVER = "<driver name='qemu' type='raw' cache='none'/><target dev='hda' bus='ide'/>"


class Served:
    """A storage whose server is a computer. The witness reads the file that is its second disk."""

    serve = ""

    def __init__(self, lab: Cluster, name: str = "server", number: int = SERVER) -> None:
        self.server = Computer(lab, name, number)
        self._disk = self.server.directory / "data"
        with self._disk.open("wb") as file:
            file.truncate(128 << 20)
        self.server.options = [f"ubd1={self._disk}"]
        self.server.power_up()

    def start(self) -> None:
        """Set the server up."""
        self.server.await_up()
        self.server.sh(self.serve)

    def leave(self) -> None:
        """Let the server lose its power."""
        self.server.power_off()

    def come_back(self) -> None:
        """Boot the server again. Its link returns last: iscsid can get stuck if a starting tgt drops it during its login."""
        self.server.cut(STORAGE)
        self.server.power_up()
        self.server.await_up()
        self.server.heal()

    def reader(self) -> Callable[[], bytes]:
        """Return a function that reads the guest's counters."""
        return sector_of(self._disk)


class Nfs(Served):
    """A directory of the kernel's NFS server, mounted with these options."""

    tuning = ""
    directory = """
        mkfs.ext4 -q /dev/ubdb
        mkdir /srv/vms
        echo '/dev/ubdb /srv/vms ext4 defaults' >>/etc/fstab
        mount /srv/vms
    """
    serve = f"""{directory}
        echo '/srv/vms {STORAGE.prefix}.0/24(rw,sync,no_root_squash,no_subtree_check)' >>/etc/exports
        systemctl enable --now nfs-server
        sync
    """
    init = f"--shared-storage {SHARED}"
    settings: ClassVar = {}
    reach = f"mountpoint {SHARED} || mount {SHARED}; stat -f {SHARED}"
    create = f"install -m 600 {IMAGE} {SHARED}/web.img"
    disk = f"<disk type='file' device='disk'>{DRIVER}<source file='{SHARED}/web.img'/></disk>"

    def __init__(self, lab: Cluster, options: str) -> None:
        super().__init__(lab)
        self.attach = f"""
            mkdir {SHARED}
            echo '{ADDRESS}:/srv/vms {SHARED} nfs {options}' >>/etc/fstab
            mount {SHARED}
        """

    def export(self, hosts: list[str], options: str) -> None:
        """Serve only these addresses."""
        clients = " ".join(f"{each}({options})" for each in hosts)
        self.server.sh(f"echo '/srv/vms {clients}' >/etc/exports; exportfs -ra; sync")

    def await_end_of_grace(self) -> None:
        """Wait until the server grants new locks. The kernel's server does so at once, because it has had no client."""


class SecondNas(Served):
    """Another NFS server with an empty share, on the ring's network."""

    serve = Nfs.serve.replace(STORAGE.prefix, RING.prefix)

    def __init__(self, lab: Cluster) -> None:
        super().__init__(lab, "second", SERVER + 1)


class Ganesha(Nfs):
    """nfs-ganesha instead of the kernel's server. It forgets a client when the lease has ended."""

    serve = Nfs.directory
    tuning = "echo 'options nfsv4 directory_delegations=N' >/etc/modprobe.d/ganesha.conf"
    """With Debian 12's ganesha, the newest kernels get "Remote I/O error" when they open a directory."""

    def export(self, hosts: list[str], options: str) -> None:
        """Begin to serve these addresses."""
        clients = f"CLIENT {{ Clients = {', '.join(hosts)}; Access_Type = RW; Squash = {options.rpartition(',')[2]}; }}"
        export = f"EXPORT {{ Export_Id = 1; Path = /srv/vms; Pseudo = /srv/vms; {clients} FSAL {{ Name = VFS; }} }}"
        self.server.write("/etc/ganesha/ganesha.conf", f"NFS_CORE_PARAM {{ Protocols = 4; Enable_NLM = false; }}\n{export}\n")
        self.server.sh("systemctl enable --now nfs-ganesha; sync")

    def await_end_of_grace(self) -> None:
        self.server.sh("""timeout 200 sh -c 'until grep -qs "NOT IN GRACE" /var/log/ganesha/ganesha.log; do sleep 1; done'""")


class ReleasingNfs(Nfs):
    """NFSv4 whose server ends the locks of a lost node when the storage hook asks for that."""

    serve = f"""{Nfs.serve}
        cp {CHECKOUT}/vmmgr_hooks/storage /usr/local/sbin/corolistener-storage
        ssh-keygen -q -t ed25519 -N '' -f /root/key
        mkdir -p /root/.ssh
        only='restrict,command="/usr/local/sbin/corolistener-storage expire"'
        echo "$only $(cat /root/key.pub)" >/root/.ssh/authorized_keys
        systemctl enable --now ssh
        sync
    """
    settings: ClassVar = {"release_locks": True}

    def start(self) -> None:
        """Set the server up. All nodes get the same key."""
        super().start()
        self.attach += f"""
            mkdir -p /root/.ssh
            (umask 077; echo '{self.server.sh("cat /root/key")}' >/root/.ssh/id_ed25519)
            ssh-keyscan -t ed25519 {ADDRESS} >/root/.ssh/known_hosts
        """


class Iscsi(Served):
    """A volume group on a LUN of tgt. The cluster activates the volumes."""

    serve = """
        cat >/etc/tgt/conf.d/vms.conf <<END
<target iqn.2001-04.example.rack:vms>
    backing-store /dev/ubdb
    write-cache off
</target>
END
        # The server must leave the nodes' volume group alone.
        echo 'devices { global_filter = ["r|.*|"] }' >/etc/lvm/lvmlocal.conf
        systemctl enable --now tgt
        sync
    """
    attach = f"""
        iscsiadm -m discovery -t sendtargets -p {ADDRESS}
        iscsiadm -m node -o update -n node.startup -v automatic
        iscsiadm -m node --login
        udevadm settle
    """
    init = "--shared-storage /dev/vg0"
    settings: ClassVar = {"activation": "lvm"}
    reach = "[ -e /dev/sda ] || systemctl restart open-iscsi; dd if=/dev/sda of=/dev/null count=1 iflag=direct"
    create = f"""
        vgcreate vg0 /dev/sda
        lvcreate -n web -L 4M vg0
        dd if={IMAGE} of=/dev/vg0/web bs=1M oflag=direct
    """
    disk = f"<disk type='block' device='disk'>{DRIVER}<source dev='/dev/vg0/web'/></disk>"


class Ceph:
    """One monitor and one OSD, which need no kernel of their own. QEMU opens the image itself, with librbd."""

    UNUSED = (
        "corosync",
        "libvirtd",
        "lvm2-monitor",
        "nfs-server",
        "nfs-blkmap",
        "rpcbind",
        "smartmontools",
        "ssh",
        "tgt",
        "nfs-ganesha",
    )
    SECRET = "2a5b08e4-3dca-4ff9-9a6d-1f0c3b7e5d21"
    CONF = f"[global]\nfsid = {SECRET}\nmon_host = {ADDRESS}\nosd_pool_default_size = 1\nbluestore_block_size = 2G\n"
    serve = f"""
        mon=/var/lib/ceph/mon/ceph-a osd=/var/lib/ceph/osd/ceph-0 admin=/etc/ceph/ceph.client.admin.keyring
        ceph-authtool -C $admin -g -n client.admin --cap mon 'allow *' --cap osd 'allow *' --cap mgr 'allow *'
        ceph-authtool -C /tmp/keys -g -n mon. --cap mon 'allow *'
        ceph-authtool /tmp/keys --import-keyring $admin
        ceph-mon --mkfs -i a --keyring /tmp/keys --public-addr {ADDRESS}
        chown -R ceph: $mon /var/log/ceph
        systemctl enable --now ceph-mon@a
        id=$(cat /proc/sys/kernel/random/uuid)
        ceph osd new $id
        mkdir $osd
        ceph auth get-or-create osd.0 mon 'profile osd' mgr 'profile osd' osd 'allow *' >$osd/keyring
        ceph-osd --mkfs -i 0 --osd-uuid $id
        chown -R ceph: $osd /var/log/ceph
        systemctl enable --now ceph-osd@0
        ceph osd pool create vms 8
        rbd pool init vms
        rbd import /root/guest.img vms/web
        ceph auth get-or-create client.libvirt mon 'profile rbd' osd 'profile rbd pool=vms'
    """
    READER = f"""if True:
        import rados, rbd, sys
        with rados.Rados(conffile="") as ceph, ceph.open_ioctx("vms") as pool:
            with rbd.Image(pool, "web", read_only=True) as image:
                first = image.block_name_prefix() + "." + "0" * 16
            while sys.stdin.readline():
                print(pool.read(first, {COUNTS.size}, {SECTOR}).hex(), flush=True)
    """
    init = "--shared-storage rbd"
    settings: ClassVar = {}
    create = ""
    reach = f"busybox ping -c 1 {ADDRESS}"
    disk = f"""
        <disk type='network' device='disk'>{DRIVER}
          <source protocol='rbd' name='vms/web'><host name='{ADDRESS}'/></source>
          <auth username='libvirt'><secret type='ceph' uuid='{SECRET}'/></auth>
        </disk>
    """

    def __init__(self, lab: Cluster) -> None:
        self.lab, self.attach = lab, ""
        self.server = Host("server", lab.directory / "server", self._plug, SERVER, "rack")
        lab.stations.append(self.server)
        self.server.install()
        units = self.server.path("/etc/systemd/system")
        units.mkdir(parents=True)
        for unit in self.UNUSED:
            (units / f"{unit}.service").symlink_to("/dev/null")
        self.server.power_up()

    def _plug(self, server: Machine, _: int) -> None:
        self.lab.unplug(server)
        self.lab.ip(f"link add server up master {STORAGE.bridge} type veth peer name eth0 netns {server.init.pid}")
        server.ip("link set lo up", "link set eth0 up", f"address add {ADDRESS}/24 dev eth0")

    def start(self) -> None:
        """Set the server up."""
        self.server.await_up()
        self.server.path("/etc/ceph/ceph.conf").write_text(self.CONF)
        self.server.put(self.lab.directory / "guest.img", "/root")
        self.server.run(["sh", "-ec", self.serve], timeout=LIMIT_S)
        key = self.server.run(["ceph", "auth", "get-key", "client.libvirt"]).stdout
        self.attach = f"""
            printf '[global]\\nmon_host = {ADDRESS}\\n' >/etc/ceph/ceph.conf
            echo "<secret><uuid>{self.SECRET}</uuid><usage type='ceph'><name>libvirt</name></usage></secret>" >/root/secret.xml
            printf '[client.libvirt]\\nkey = {key}\\n' >/etc/ceph/ceph.client.libvirt.keyring
            echo {key} >/root/key
            virsh secret-define /root/secret.xml
            virsh secret-set-value {self.SECRET} --file /root/key
        """

    def leave(self) -> None:
        """Kill the monitor and the OSD. The witness stays, and waits for them."""
        self.server.run(["systemctl", "kill", "--signal=KILL", "ceph-mon@a", "ceph-osd@0"])
        self.server.run(["systemctl", "stop", "ceph-mon@a", "ceph-osd@0"])

    def come_back(self) -> None:
        """Start them again."""
        self.server.run(["systemctl", "start", "ceph-mon@a", "ceph-osd@0"])

    def reader(self) -> Callable[[], bytes]:
        """Return a function that reads the guest's counters from the OSD."""
        reading = self.server.popen(["python3", "-c", self.READER], stdin=subprocess.PIPE, stdout=subprocess.PIPE)

        def read() -> bytes:
            print(file=reading.stdin, flush=True)
            return bytes.fromhex(reading.stdout.readline())

        return read


Storage = Nfs | Iscsi | Ceph
KINDS: dict[str, Callable[[Cluster], Storage]] = {
    "nfs4": lambda lab: Nfs(lab, "vers=4.2,hard"),
    "released": lambda lab: ReleasingNfs(lab, "vers=4.2,hard"),
    "nfs3": lambda lab: Nfs(lab, "vers=3,hard"),
    "nolock": lambda lab: Nfs(lab, "vers=3,hard,nolock"),
    "iscsi": Iscsi,
    "ceph": Ceph,
}
