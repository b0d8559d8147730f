"""`config qdevice`: add corosync's quorum device to the running cluster, or remove it."""

import argparse
import shutil

from corolistener.cli.common import modules, session
from corolistener.cli.setup import edits, qnetd, steps
from corolistener.cli.setup.qdevice_client import CERTIFICATES, PROGRAM, why_unreachable
from corolistener.coroconf.facts import QNETD_PORT, Facts, read_facts
from corolistener.coroconf.rewrite import with_device, without_device
from corolistener.errors import RequestRefused
from corolistener.settings.words import NONE
from corolistener.text import render, vm_text

START = (f"systemctl add-wants corosync.service {PROGRAM}", f"systemctl restart {PROGRAM}")
"""With `add-wants`, every start of corosync starts the device's daemon too, not only the start at boot. A bare `corosync`
would mean corosync.target there."""
STOP = (f"systemctl disable --now {PROGRAM}",)


def run(args: argparse.Namespace) -> int:
    """Change corosync.conf on all nodes, and print what to type there. Raises RequestRefused, ConfigError, ClientError."""
    args.remove = args.remove or args.host.lower() == NONE
    facts = read_facts(steps.read_corosync_conf(args))
    if args.remove and not facts.qdevice:
        print("the cluster has no quorum device: no file is changed")
        return 0
    if args.remove and facts.arbiter:
        mend = "`corolistener settings set disk.arbiter=false --restart` removes it"
        raise RequestRefused("refused", f"the quorum device is the heartbeat disk: {mend}")
    _require_all_members(args.config)
    if args.remove:
        answer = edits.apply_on_all_nodes(args.config, without_device)
    else:
        port = args.port or QNETD_PORT
        if why := _why_device_is_unusable(facts, args.host, not args.no_tls) or why_unreachable(args.host, port):
            raise RequestRefused("refused", why)
        if why := qnetd.objection_to_change(steps.read_corosync_conf(args), (args.host, port)):
            raise RequestRefused("refused", why)
        answer = edits.apply_on_all_nodes(args.config, lambda text: with_device(text, args.host, port, not args.no_tls))
    print(render.describe_config_change(answer))
    print("On every node, as root:", *(f"  {line}" for line in (STOP if args.remove else START)), sep="\n")
    print("Then `corolistener check` shows whether the cluster survives the loss of each node")
    return 0


def _require_all_members(config: str | None) -> None:
    """Refuse while a node is absent. It would keep the old file, and so decide a tie by another rule."""
    with session.open_reader(config) as daemon:
        nodes = daemon.status()["nodes"]
    if absent := [vm_text.node_names(nodes)[each["id"]] for each in nodes if not each["member"]]:
        why = f"all nodes must be members for this change: first start or remove {vm_text.join_words(absent)}"
        raise RequestRefused("refused", why)


def _why_device_is_unusable(facts: Facts, host: str, tls: bool) -> str:
    """Return why this cluster cannot use a device on `host`, or ''."""
    if len(facts.nodes) % 2 or any(node.votes != 1 for node in facts.nodes):
        return "a quorum device decides between equal halves: the cluster needs an even number of nodes with one vote each"
    if any(host in (*node.addresses, node.name) for node in facts.nodes):
        return f"{host} is a node of this cluster: corosync-qnetd must run on another machine"
    if shutil.which(PROGRAM) is None:
        return f"{PROGRAM} is not installed: `{modules.install_command(PROGRAM)}` on every node"
    if tls and not CERTIFICATES.is_dir():
        return f"{CERTIFICATES} is missing: make the certificates with `{PROGRAM}-net-certutil -Q`, or give --no-tls"
    return ""
