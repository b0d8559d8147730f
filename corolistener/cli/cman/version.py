"""Show the versions of the daemon, its protocol and corosync.conf. With -r, apply this node's edited file to all nodes."""

import argparse
import json

from corolistener.answers.members import Info, Versions
from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser


def add_arguments(parser: Parser) -> None:
    """Add the arguments -r, --json."""
    form = parser.add_mutually_exclusive_group()
    words = "distribute this node's corosync.conf and reload it; its config_version must be higher"
    form.add_argument("-r", "--reload", action="store_true", help=words)
    form.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Print the versions, or with -r reload corosync.conf, and return 0. Raises RequestRefused, ClientError."""
    if args.reload:
        session.change_corosync_conf(args.config, "reload", {})
        return 0
    with session.open_reader(args.config) as daemon:
        info: Info = daemon.request("info", {})
    if args.json:
        versions = Versions(version=info["version"], protocol=info["protocol"], config_version=info["config_version"])
        print(json.dumps(versions, indent=2))
    else:
        print(f"{info['version']} config {info['config_version']} protocol {info['protocol']}")
    return 0
