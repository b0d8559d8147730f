"""`corolistener xapi corosync`: writes corosync.conf for the hosts of a pool. Every host gets the same bytes.

The nodes are numbered in the order of their addresses' texts. A cluster made by `init` and `join` works too, because hosts are
matched to nodes by any ring address.
"""

import argparse
from pathlib import Path

from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser, split_nonempty_list
from corolistener.errors import RequestRefused
from corolistener.host.resolver import parse_ip_address

XHAD_CONF = "/etc/xensource/xhad.conf"


def add_subcommand(verbs: "argparse._SubParsersAction[Parser]") -> None:
    """Add the subcommand corosync."""
    verb = verbs.add_parser("corosync", help="write corosync.conf for the hosts in xhad.conf; do that on every host")
    verb.add_argument(
        "--hosts", metavar="A,...", type=_parse_addresses, help="the hosts' addresses, if xapi has no xhad.conf yet"
    )
    verb.add_argument("--print", action="store_true", help="only print the file")
    verb.set_defaults(perform=_run_corosync)


def _parse_addresses(text: str) -> tuple[str, ...]:
    found = [parse_ip_address(each) for each in split_nonempty_list(text)]
    if None in found or len(set(found)) < len(found) or len(found) > 64:
        raise argparse.ArgumentTypeError(f"expected at most 64 different IP addresses, found {text[:200]!r}")
    return tuple(map(str, found))


def _run_corosync(args: argparse.Namespace) -> int:
    from corolistener.cli.setup import steps
    from corolistener.coroconf.first import pool_file
    from corolistener.effects.xapi import xhad_conf
    from corolistener.settings.schema import shipped_file_path

    settings = session.load_settings(args.config)
    conf = settings.cluster.corosync_conf
    source = settings.xapi.config or XHAD_CONF
    addresses = args.hosts or xhad_conf.read_config(source).addresses
    text = pool_file(Path(shipped_file_path("conf/corosync.conf.example")).read_bytes(), addresses, conf)
    if args.print:
        print(text.decode(), end="")
    elif (present := steps.read_local_cluster(Path(conf))) is None:
        steps.require_corosync_version()
        _install_conf_and_restart(conf, text)
    elif xhad_conf.match_addresses_to_nodes(addresses, present.nodes) is None:
        raise RequestRefused("exists", xhad_conf.describe_host_mismatch("the hosts", addresses, conf, present.nodes))
    else:
        print(f"{conf} has these hosts already")
    return 0


def _install_conf_and_restart(conf: str, text: bytes) -> None:
    from corolistener.confchange.reading import config_id
    from corolistener.coroconf.facts import read_facts
    from corolistener.coroconf.tree import parse
    from corolistener.effects.keys import keys
    from corolistener.host import systemd
    from corolistener.host.corosync_conf import Versions
    from corolistener.host.local_node import find_own_node_id

    nodes = read_facts(parse(text)).nodes
    if (me := find_own_node_id(nodes)) is None:
        raise RequestRefused("bad-address", f"this machine has none of {', '.join(node.addresses[0] for node in nodes)}")
    if not keys.AUTHKEY.exists():
        if len(nodes) > 1:
            raise RequestRefused("no-key", f"{keys.AUTHKEY} is missing: run `corosync-keygen` on one host, and copy it to all")
        keys.generate_key(keys.AUTHKEY)
    Versions(conf).install(config_id(text), text, me, force=True)
    print(f"wrote {conf}: this host is {next(node.name for node in nodes if node.nodeid == me)}, one of {len(nodes)}")
    if systemd.is_running():
        systemd.enable_and_restart()
