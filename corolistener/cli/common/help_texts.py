"""What the everyday commands do to the guests, and their examples. `--help` prints both, after the command's description."""

from typing import NamedTuple


class Help(NamedTuple):
    """The part of a command's help that its arguments do not provide."""

    guests: str
    examples: tuple[str, ...]
    """Command lines without the name of the program."""


READS = "This changes nothing, and touches no guest."
SHUTDOWN = (
    "The guest's power button is pressed every 10 s. A paused or sleeping guest is woken first. If it still runs after 300 s "
    "(vms.shutdown_timeout_s) or a longer --timeout, the exit status is 1. Only --force cuts the power."
)

HELP = {
    "status": Help(READS, ("status", "status --watch")),
    "top": Help(READS, ("top", "top --once")),
    "events": Help(READS, ("events --since 2h", "events --vm web", "events --follow")),
    "check": Help(READS, ("check",)),
    "plan": Help(
        f"{READS} The exit status is 1 if a protected VM would stay down, or if the failover would lack something.",
        ("plan --lose n1", "plan --any 1"),
    ),
    "web": Help("The page has no buttons, and touches no guest.", ("web", "web --port 8080")),
    "why": Help(READS, ("why vm web", "why node n2", "why master --at 2h")),
    "incident": Help(READS, ("incident last", "incident list")),
    "vm": Help(
        "list, show and uri touch no guest. stop, restart and relocate shut a guest down, and cut its power only with --force. "
        "migrate keeps it running. Create, edit and delete VMs with virt-install and virsh.",
        ("vm list", "vm migrate web --to n2", "vm stop --help"),
    ),
    "vm list": Help(READS, ("vm list", "vm list --node n1 --watch")),
    "vm show": Help(READS, ("vm show web",)),
    "vm uri": Help(f"{READS} Give the URI to `virsh -c` to reach the VM from any node.", ("vm uri web",)),
    "vm start": Help(
        "The guest boots, or is resumed if its user has paused it. A running guest is not touched, and a pending stop is "
        "called off. With --force or --blank-state, the guest can lose data.",
        ("vm start web", "vm start web --on n2"),
    ),
    "vm stop": Help(
        f"{SHUTDOWN} The VM stays off until it is started again.",
        ("vm stop web", "vm stop web --cancel"),
    ),
    "vm restart": Help(
        f"{SHUTDOWN} The guest then boots with its newest definition.",
        ("vm restart web", "vm restart web --timeout 30min"),
    ),
    "vm migrate": Help(
        "The guest keeps running, and pauses for a moment at the end. If the migration fails, the guest runs on where it is. "
        "VMs that must be together with it migrate too. Its CD drive becomes empty if the target lacks the image.",
        ("vm migrate web", "vm migrate web --to n2", "vm migrate web --cancel"),
    ),
    "vm relocate": Help(
        f"{SHUTDOWN} The guest then boots on the other node. To move it without a boot, use `vm migrate`.",
        ("vm relocate web --to n2",),
    ),
    "vm set": Help(
        "No guest is stopped. `balance` migrates the guests that break their new policy. With --failback yes, a guest migrates "
        "by itself. After --manage no, it is not protected: it does not fail over, and a drain leaves it behind.",
        ("vm set db --priority 10", "vm set web --prefer n1 --failback yes", "vm set web --manage no"),
    ),
    "vm forget": Help(
        "No guest is stopped, and no disk is deleted. The cluster no longer starts the VM. To keep a VM running without "
        "protection, use `vm set NAME --manage no`.",
        ("vm forget web",),
    ),
    "vm dismiss": Help(
        "This touches no guest. A VM that is not protected is a problem after it has gone down with its host, or has crashed. "
        "That problem also ends when the VM runs or is deleted.",
        ("vm dismiss web",),
    ),
    "mirror": Help(
        "Guests keep running. remove and discard destroy data, and ask first.",
        ("mirror list", "mirror create web 20G --from web.qcow2", "mirror grow --help"),
    ),
    "mirror list": Help(READS, ("mirror list",)),
    "mirror create": Help(
        "No guest is touched. The command can be repeated, and never writes to a finished disk.",
        ("mirror create data 20G", "mirror create web 20G --from web.qcow2"),
    ),
    "mirror grow": Help(
        "The guest keeps running, and sees the new size of a raw disk. Grow its partition and file system yourself. A mirror "
        "cannot shrink.",
        ("mirror grow data 30G",),
    ),
    "mirror remove": Help(
        "All data of the disk is lost. No guest is touched: the command is refused while a VM names the disk.",
        ("mirror remove data",),
    ),
    "mirror repair": Help(
        "The guest keeps running, or goes on if it has waited for its disk. It cannot fail over until both copies are current. "
        "With --zero-unreadable, it reads zeros in place of the lost sectors.",
        ("mirror repair web",),
    ),
    "mirror discard": Help(
        "The guest loses the writes that only this copy has. The command says whether there are any, and asks first.",
        ("mirror discard web --on n2 --dry-run", "mirror discard web --on n2"),
    ),
    "mirror verify": Help(
        "The guest keeps running, but its disk may be slower. Nothing is overwritten.",
        ("mirror verify web", "mirror verify web --cancel"),
    ),
    "mirror offline": Help(
        "The guest keeps running with one copy. It cannot fail over until `mirror repair` has finished.",
        ("mirror offline web --on n2",),
    ),
    "drain": Help(
        "Protected guests migrate and keep running. No guest is stopped: one that cannot migrate stays, and the exit status "
        "is 1. Unprotected guests stay too, so stop them yourself before you reboot the node.",
        ("drain n2 --dry-run", "drain n2", "maintenance n2 off"),
    ),
    "maintenance": Help(
        "`on` touches no guest. After `off`, the guests that a drain has moved away migrate back, and keep running.",
        ("maintenance n2 on", "maintenance n2 off", "maintenance n2 off --stay"),
    ),
    "balance": Help("Guests migrate and keep running. None is stopped.", ("balance --dry-run", "balance --most 3")),
    "drill": Help(
        "Protected guests migrate off the node first, and keep running. Then the node really loses its power or is reset.",
        ("drill n2 --dry-run", "drill n2"),
    ),
    "disarm": Help(
        "Guests keep running, but none is restarted if it or its host fails.",
        ("disarm --reason 'new switch'", "arm"),
    ),
    "arm": Help(
        "Guests that run where the cluster expects them are not touched. Bring all nodes back first: the fence agent of an "
        "absent node switches it off, with its guests.",
        ("arm --dry-run", "arm"),
    ),
    "leave": Help(
        "Protected guests migrate to other nodes. Those that have not moved after three minutes are shut down, and boot on "
        "another node. Unprotected guests stay here.",
        ("leave --dry-run", "leave --remove --forget"),
    ),
    "fence": Help(
        "The guests on the node lose their power, and the protected ones boot on other nodes. --test touches no guest.",
        ("fence --test n2", "fence n2", "fence --confirm n2"),
    ),
    "settings restart": Help("Guests keep running. The command needs all nodes.", ("settings restart",)),
    "init": Help(
        "No guest is stopped. With --vms, running guests whose disks are on the shared storage or on mirrors become protected.",
        (
            "init --yes --name vms --vms qemu:///system --shared-storage /srv/vms --softdog",
            "init --yes --name vms --vms qemu:///system --mirror vg0 --mirror-network 10.0.0.0/24 --softdog",
        ),
    ),
    "join": Help(
        "No guest is stopped. Running guests whose disks are on the shared storage become protected.",
        ("join 192.0.2.1", "join 192.0.2.1 --vms none"),
    ),
}
"""By command, without the name of the program."""
