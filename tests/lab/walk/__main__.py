"""scripts/walk: ordinary commands in a random order, on real nodes. The exit status is 1 if anything went wrong."""

import argparse
import random
import sys

from lab.cluster import cannot
from lab.walk.walk import walking


def main():
    parser = argparse.ArgumentParser(prog="scripts/walk", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(10**9), help="default: a fresh one")
    parser.add_argument("--bursts", type=int, default=15, help="each takes about 15 s")
    parser.add_argument("--nodes", type=int, choices=(2, 3), default=2, help="2: the README's pair; 3: with fence agents")
    parser.add_argument("--play", metavar="BURSTS", help="play these instead, such as 'a: save &1 migrate n2 / a: vstart'")
    options = parser.parse_args()
    if why := cannot():
        parser.error(f"no lab here: {why}")
    with walking(options.nodes) as walk:
        if options.play:
            for burst in options.play.split("/"):
                walk.play(burst)
        else:
            walk.say(f"seed {options.seed}")
            walk.play_random_bursts(options.seed, options.bursts)
            walk.fail_every_host()
    print(*walk.findings, f"{len(walk.findings)} findings", sep="\n")
    return bool(walk.findings)


sys.exit(main())
