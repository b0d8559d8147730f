"""The state that a command of the guide needs, and the commands that the simulator cannot play.

Each key is a pattern for `Command.matches`, and the first that matches counts. A command that none matches is typed on both
healthy clusters.
"""

from typing import NamedTuple

from .clusters import MIRRORED, SHARED


class Situation(NamedTuple):
    """web runs on `home`, and then the `story` happens (commands of tests/scenarios).

    - `host`: where a command without a prompt is typed. By default, that is the node that knows least: n3 if there is one.
    - `then`: a pattern for `Desk.machines` after the command. Without one, the command must leave the machines as they were.
    - `only`: the cluster that the page speaks of, if the other has no such thing.
    - `asks`: True if the command asks on a terminal. The test answers with `--yes`.
    - `exact`: False if the output names what only real hosts have, such as paths. Only its first problem's code counts then.
    """

    story: str = ""
    then: str = ""
    home: str = "n2"
    host: str = ""
    only: str = ""
    asks: bool = False
    exact: bool = True


ON_N1 = "web: placed on n1 [^;]*; runs on n1"
ON_N2 = "web: placed on n2 [^;]*; runs on n2"
BOOTED = "web: placed on n2 generation=2; runs on n2"
OFF = "shut down; no instance"
WHOLE = "web: ready, both count"
STOPPED = "order n1 stop web; advance 6s"
DEAD = "kill n2; advance 5s"
FAILED_OVER = "kill n2; advance 40s"
HELD = "daemon-kill n2; advance 20s"
DRAINED = "order n1 maintenance n2 drain; advance 15s"
DISARMED = "disarm n1 new switch; advance 3s"
SPARE = "mirror n1 create data; advance 4s"
MENDED = "fault mirror-disk-fails n1; advance 10s; fault-ends mirror-disk-fails n1"
NEW_DISK = f"{DRAINED}; fault mirror-wiped n2; advance 15s; power n2; advance 5s"
N1_ALONE_THEN_DEAD = "kill n2; advance 40s; kill n1; power n2; advance 90s"
POWER_CUT = "kill n1 n2 n3; power n1; power n3; advance 90s"
NAS = "fault disk-hangs n1; fault disk-hangs n2; fault storage-hangs n1 notice=5000; fault storage-hangs n2 notice=5000"
SWITCH = f"{NAS}; cut n1 | n2; advance 25s"

SITUATIONS = {
    # storage
    "^storage: .*plan --lose n1": Situation(home="n1", only=SHARED),
    # mirrors
    "mirror verify": Situation(only=MIRRORED),
    "mirror offline": Situation(then="web: ready, only n1", home="n1", only=MIRRORED),
    "mirror create data": Situation(then="data: ready, both count", only=MIRRORED),
    "mirror grow": Situation(SPARE, "data: ready, both count; n1 30G", only=MIRRORED),
    "mirror remove": Situation(SPARE, r"\A(?!.*data:)", only=MIRRORED, asks=True),
    "mirror repair": Situation(MENDED, WHOLE, only=MIRRORED),
    "mirror discard web --on n1": Situation(N1_ALONE_THEN_DEAD, ON_N2, host="n2", only=MIRRORED, asks=True),
    "mirror discard": Situation(
        f"{POWER_CUT}; recover n1 without n2; advance 20s; power n2; advance 20s", WHOLE, only=MIRRORED, asks=True
    ),
    "^mirrors: .*maintenance n2 off": Situation(NEW_DISK, f"{ON_N2}.*{WHOLE}", only=MIRRORED),
    "mirror list": Situation(home="n1", only=MIRRORED),
    "mirrors: .*recover --without n2": Situation(POWER_CUT, ON_N1, only=MIRRORED),
    # troubles
    r"\[proof-missing\]": Situation(DEAD, ON_N1),
    r"\[node-cut-off\]": Situation(SWITCH, only=SHARED, exact=False),
    r"\[storage-failed\]": Situation(f"{NAS}; advance 25s", only=SHARED, exact=False),
    r"\[node-held\]": Situation(HELD),
    "fence n2.*the hold": Situation(HELD, ON_N1),
    r"fence --confirm n\d|waiting for proof": Situation(DEAD, ON_N1),
    r"n2# corolistener status.*\[no-quorum\].*newer ledger": Situation(N1_ALONE_THEN_DEAD, only=SHARED),
    "recover --without n1": Situation(N1_ALONE_THEN_DEAD, ON_N2, only=SHARED),
    "node add --id 2": Situation(f"{FAILED_OVER}; remove n1 n2; advance 5s", only=MIRRORED),
    "# corolistener (incident|top)": Situation(FAILED_OVER, exact=False),
    "troubleshooting: n1# corolistener vm list.*web +n1": Situation(FAILED_OVER),
    "^operations: n1# corolistener recover$": Situation("panic n1 doubt; advance 3s"),
    "corolistener recover$": Situation("panic n1 doubt; advance 3s; vm crash web on n2; advance 3s", ON_N2),
    "corolistener arm --dry-run": Situation(DISARMED, exact=False),
    "corolistener arm": Situation(DISARMED),
    # planned work
    "drain n2$|drain NODE( --timeout 1h)?$": Situation(then=ON_N1),
    "maintenance n2 off": Situation(DRAINED, ON_N2),
    "drain n1 --dry-run": Situation(home="n1"),
    "n1# corolistener node remove n3": Situation("kill n3; advance 20s", only=MIRRORED),
    "node remove n3": Situation("add n1 172.31.224.3; advance 5s", only=SHARED),
    # VMs
    "vm stop web --cancel": Situation("guest web deaf; order n1 stop web; advance 2s", ON_N2),
    "vm stop": Situation(then=OFF),
    "vm start web --on n2": Situation(STOPPED, ON_N2, home="n1"),
    "vm start db": Situation(STOPPED, ON_N2),
    "vm start": Situation(STOPPED, ON_N1, home="n1"),
    "vm restart": Situation(then=ON_N2),
    "vm migrate web --cancel": Situation("order n1 move web n1; advance 1s", ON_N2),
    "web --to n2": Situation(then=ON_N2, home="n1"),
    "web --to n1": Situation(then=ON_N1),
    "^vms: .*vm list.*www +n1 +off": Situation(STOPPED, home="n1"),
    "vm forget": Situation(STOPPED, "web: in nobody's care"),
    "vm list.*says manage no": Situation("order n1 policy web manage=no; advance 3s", home="n1", exact=False),
    "--manage no": Situation(then="in nobody's care; runs on n1", home="n1"),
    "--manage yes": Situation("order n1 policy web manage=no; advance 3s", ON_N1, home="n1"),
    "web +n1|--lose n1|--nodes n1|vm uri": Situation(home="n1"),
}

ON_THE_RACK = (
    r"# corolistener check( \| grep \w+)?$",
    r"# corolistener (init|init --softdog)$",
    "# corolistener settings set (vms.shutdown|fencing.watchdog_module=softdog)",
    "# (journalctl|corolistener events --(details|code vm-start-refused)) ",
    "# systemctl (stop|enable) (?!after-ups|corosync corolistener|corolistener (corosync|&& umount))",
)
"""These need a real host, but no preparation. tests/lab/rack/test_guide.py types them on the pair with NFS."""

ON_REAL_MACHINES = {
    **dict.fromkeys(ON_THE_RACK, "lab/rack/test_guide.py"),
    "# corolistener vm dismiss ": "lab/vms/test_one_list.py",
    "^tutorial: ": "lab/scripts/test_scripts.py",
    "^backups: n1# (install|echo|backup-vms|ls|cp|virt-xml web|tar) ": "lab/install/test_manual_vms.py",
    "^vms: n1# (virsh (blockcopy|attach-device)|virt-xml web --edit (target|--network))": "lab/install/test_manual_vms.py",
    "^backups: .*# vir": "lab/rack/test_backups.py",
    "^backups: .*# corolistener mirror create": "lab/rack/test_snapshots.py",
    r"^backups: .*# corolistener mirror grow db2": "lab/rack/test_snapshots.py",
    r"^backups: .*# (for each in|corolistener (status|mirror list|mirror grow web))": "lab/rack/test_snapshots.py",
    r"^placement: n1# corolistener (plan --any|vm (stop|start) test|settings set vms.tol)": "lab/pages/test_capacity_page.py",
    r"^placement: n1# corolistener (plan|why|vm (set web|list|show)|balance|settings)": "lab/pages/test_placement_page.py",
    r"^vms: .*(\| python3|has another VM of this name|in conflict:)": "lab/pages/test_vms_page.py",
    "^vms: .*# virt-xml web --add-device": "lab/pages/test_recipes_page.py",
    "^install: .*# (apt-get install bridge-utils|ip |ls )": "lab/pages/test_bridge_page.py",
    "^vms: .*# (virsh|virt-install|virt-xml) ": "lab/pages/test_vms_page.py",
    "^fencing: .*# corolistener (settings|fence agent|fence --test|fence n2|drill n2 --yes)": "lab/pages/test_fencing_page.py",
    "^fencing: n.# corolistener (status . grep|why master|config qdevice)": "lab/pages/test_two_nodes_page.py",
    "^fencing: # corolistener config qdevice --remove": "lab/install/test_qdevice.py",
    "^fencing: # corolistener disk status": "lab/pages/test_storage_page.py",
    "^install: # scripts/package --rpm": "lab/install/test_rpm.py",
    "^install: # (ufw|cp|firewall-cmd) ": "lab/install/test_firewalls.py",
    "^install: # iptables ": "lab/install/test_bridge_firewalls.py",
    "^install: # (corosync-keygen|systemctl|corolistener (hooks|config keygen))": "lab/install/test_install_by_hand.py",
    "^install: # corolistener config pull": "lab/membership/test_nodes.py",
    "^install: .*# (systemctl|corolistener (import|settings|hooks|config))": "lab/pages/test_install_page.py",
    "^install: .*# (scripts/package$|apt-get)": "lab/install/test_install.py",
    "^install: .*# corolistener (init|join) ": "lab/pages/test_install_page.py",
    "# corolistener leave --forget": "lab/install/test_everyday.py",
    "# corolistener init --mirror": "lab/install/test_init_mirror.py",
    "^mirrors: # (apt-get|virt-install|corolistener (init|join|mirror create web)) ": "lab/rack/mirror_recipe.py",
    "^mirrors: .*# (virsh|vgcreate|corolistener node add 192)": "lab/rack/test_mirror_recipe.py",
    "^mirrors: n1# (qemu-img|virt-xml|corolistener mirror (remove|create) web)": "lab/rack/test_mirror_recipe.py",
    "^mirrors: .*# corolistener mirror create db": "lab/rack/test_snapshots.py",
    "^mirrors: .*(# corolistener mirror list web|--zero-unreadable)": "lab/rack/test_mirror_recipe.py",
    "^mirrors: .*# corolistener settings set vms.resync": "lab/rack/test_mirror_recipe.py",
    "^mirrors: n.# (systemctl|corolistener (config qdevice|join))": "lab/rack/test_mirror_upgrade.py",
    "# apt-get install cockpit": "lab/install/test_cockpit.py",
    "^monitoring: # corolistener settings set notify.webhook": "lab/clients/test_notifications.py",
    "^monitoring: # corolistener notify test webhook": "unit/cli/notify/test_notify.py",
    "^monitoring: .*# corolistener (settings|notify)": "lab/pages/test_monitoring_page.py",
    "^operations: .*# (systemctl .*(nut-|after-ups)|systemctl daemon-reload|upsc )": "lab/rack/test_ups.py",
    "^operations: .*# corolistener settings ": "lab/pages/test_settings_page.py",
    "^operations: n1# (sed|corolistener config (show|diff|push))": "lab/pages/test_operations_page.py",
    "^operations: n2# (apt-get install --reinstall|reboot)": "lab/install/test_mixed_debian.py",
    "^operations: (# sed |# systemctl stop|n2# virsh autostart)": "lab/install/test_manual.py",
    "^storage: # (sed|systemctl) ": "lab/rack/test_new_nas.py",
    "^operations: n1# (virsh|corolistener (node edit|config keygen))": "lab/install/test_manual.py",
    "^(operations|vms): # corolistener config keygen --tls": "lab/pages/test_install_page.py",
    "^operations: # corolistener config qdevice": "lab/install/test_qdevice.py",
    "^operations: n.# (apt-get|systemctl|corolistener (node add|join))|# corolistener leave": "lab/install/test_manual.py",
    r"\[versions-differ\]": "lab/install/test_manual.py",
    "^storage: n.# (mkdir|cp|diff|umount|sed|systemctl) ": "lab/rack/test_new_nas.py",
    "^storage: # (echo|mkdir) ": "lab/rack/recipe.py",
    "^storage: .*# corolistener (settings|disk) ": "lab/pages/test_storage_page.py",
    "^troubleshooting: .*(# virsh list|did not respond|last reset:|Cannot access)": "lab/pages/test_troubleshooting_page.py",
    "^troubleshooting: .*# corolistener (recover --ledger|journal save)": "lab/pages/test_troubleshooting_page.py",
    "^troubleshooting: .*ExecMainStatus": "lab/install/test_manual.py",
    "^troubleshooting: # corolistener config pull": "unit/cli/setup/test_config.py",
    "^troubleshooting: # corolistener disk status": "lab/fencing/test_disk.py",
    "^troubleshooting: # corolistener database status": "lab/database/test_setup.py",
}
"""Commands that act on files, programs or other hosts, each with the file in tests that plays it."""

NOT_PLAYED = {
    "# apt-get install fence-agents": "the lab's machines have these packages, and reach no mirror of Debian",
    "^operations: n2# (sed -i s/bookworm|apt-get update)": "the lab reaches no mirror of Debian, and swaps the host's files",
    "^install: # yum ": "the lab has no host with yum",
    "^storage: # (iscsiadm|vgcreate|lvcreate|ceph|rbd|virsh secret|echo .<secret|corolistener init)": (
        "lab/rack/storages.py sets iSCSI and Ceph up with commands of its own"
    ),
    "^fencing: # apt-get install corosync-q": "the lab's machines have these packages, and reach no mirror of Debian",
    "^fencing: # corosync-qdevice-net-certutil": "the lab's quorum device has no TLS",
    "# ssh -L": "it runs on the reader's own machine",
    "^storage: # /srv/vms 192": "it is a line of /etc/exports, and no command",
    "# corolistener database promote": "neither cluster has a database",
}
"""Commands that no test types, each with the reason."""
