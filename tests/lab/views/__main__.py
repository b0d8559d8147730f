"""Prints what every view says in everyday troubles of a real pair. The exit status is 1 if a view says anything false."""

import argparse
import sys

from lab.cluster import cannot
from lab.views.playing import busy_pair, play
from lab.views.troubles import TROUBLES


def main():
    parser = argparse.ArgumentParser(prog="scripts/views", description=__doc__)
    parser.add_argument("troubles", nargs="*", choices=TROUBLES, metavar="TROUBLE", help="default: all of %(choices)s")
    options = parser.parse_args()
    if why := cannot():
        parser.error(f"no lab here: {why}")
    with busy_pair() as made:
        findings = [f"{trouble}: {each}" for trouble in options.troubles or TROUBLES for each in play(made, trouble)]
    print(*findings, f"{len(findings)} findings", sep="\n")
    return bool(findings)


sys.exit(main())
