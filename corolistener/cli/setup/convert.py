"""Convert a cman cluster.conf: print the equivalent corosync.conf and settings, and list what cannot be converted.

It changes nothing and needs no daemon.
"""

import argparse
import json
import sys

from corolistener.cli.common.outputs import Converted
from corolistener.cli.common.parser import Parser, complain
from corolistener.cli.common.printing import unfiltered_stream
from corolistener.cli.common.run_directory import PATH
from corolistener.coroconf.cman import convert
from corolistener.host import text_files
from corolistener.wire.control.arguments import replace_control_characters

BYTES_MOST = 1 << 22


def add_arguments(parser: Parser) -> None:
    """Add the arguments FILE, --only, --json."""
    parser.add_argument("file", metavar="FILE", help="usually /etc/cluster/cluster.conf; - is standard input")
    form = parser.add_mutually_exclusive_group()
    form.add_argument("--only", choices=("corosync", "settings"), help="print one file; the notes go to standard error")
    form.add_argument("--json", action="store_true", help="print JSON; keys are stable")


def run(args: argparse.Namespace) -> int:
    """Print the converted files and return 0. Raises ConfigError if the file cannot be read or converted."""
    converted = convert(text_files.decode(text_files.read(args.file, BYTES_MOST, "a cluster.conf"), args.file), args.file)
    exact = unfiltered_stream(sys.stdout)  # the settings must keep their passwords
    if args.json:
        shown = Converted(corosync=converted.corosync, settings=converted.settings, notes=list(converted.notes))
        print(json.dumps(shown, indent=2), file=exact)
    elif args.only:
        print(getattr(converted, args.only), end="", file=exact)
        for note in converted.notes:
            complain(replace_control_characters(note))
    else:
        print(f"# ---- /etc/corosync/corosync.conf\n{converted.corosync}")
        print(f"# ---- {PATH} (give it mode 0600 if it has passwords)\n{converted.settings}", file=exact)
        print("\n# ".join(["# ---- notes", *map(replace_control_characters, converted.notes)]))
    return 0
