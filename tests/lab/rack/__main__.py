"""Boots a rack for experiments, and opens a Python prompt on it: `cd tests; ../.venv/bin/python -m lab.rack nfs4`."""

import argparse
import code
import shlex

from lab.rack.computer import RING, STORAGE
from lab.rack.rack import Rack
from lab.rack.storages import KINDS

parser = argparse.ArgumentParser(prog="python -m lab.rack", description=__doc__)
parser.add_argument("kind", choices=KINDS)
parser.add_argument("--nodes", type=int, default=3)
options = parser.parse_args()

with Rack(options.kind, options.nodes) as rack:
    names = {each.name: each for each in rack.nodes}
    banner = f"""\
`rack.found()` makes the cluster. There are also: {", ".join(names)}, RING, STORAGE. The end of the input ends the rack.
A shell on n1, from another terminal: {shlex.join(rack.nodes[0].shell())}"""
    code.interact(banner, local={"rack": rack, "RING": RING, "STORAGE": STORAGE, **names})
