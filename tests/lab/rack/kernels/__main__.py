"""scripts/drbd-search: random faults, or the simulator's stories, on real DRBD. The exit status is 1 if anything went wrong."""

import argparse
import random
import sys
from functools import partial

from corolistener.sim.checkers.rule import Violated
from lab.rack.kernels.pair import KernelPair
from lab.rack.kernels.random_runs import UPKEEP_FROM, play_seed
from lab.rack.kernels.stories import play_story, playable_stories
from lab.rack.rack import cannot


def parse_options():
    parser = argparse.ArgumentParser(prog="scripts/drbd-search", description=__doc__)
    upkeep = f"From {UPKEEP_FROM} on, a run also has scrubs, offline copies, lost large frames, and programs that hold a mirror"
    parser.add_argument("--seed", type=int, help=f"the first seed; default: a fresh one. {upkeep}")
    parser.add_argument("--runs", type=int, help="how many seeds to play; default: 1. Each takes some minutes")
    parser.add_argument(
        "--stories", nargs="*", metavar="NAME", help="play these stories of tests/scenarios/mirrors instead; default: all"
    )
    options = parser.parse_args()
    if options.stories is not None and (options.seed is not None or options.runs is not None):
        parser.error("--stories goes without --seed and --runs")
    if options.runs is not None and options.runs < 1:
        parser.error("--runs must be at least 1")
    for name in options.stories or ():
        if name not in playable_stories():
            parser.error(f"{name} is no story that two kernels can play")
    if why := cannot():
        parser.error(f"no rack here: {why}")
    return options


def chosen_plays(options):
    """Return the functions that play on a pair, by the options that repeat them."""
    if options.stories is not None:
        return {f"--stories {name}": partial(play_story, name=name) for name in options.stories or playable_stories()}
    first = options.seed
    if first is None:
        first = random.randrange(10**9)
    return {f"--seed {seed}": partial(play_seed, seed=seed) for seed in range(first, first + (options.runs or 1))}


def main():
    plays = chosen_plays(parse_options())
    sys.stdout.reconfigure(line_buffering=True)
    findings = []
    with KernelPair() as pair:
        for words, play in plays.items():
            print(f"=== {words}")
            try:
                with pair.printing_drbd_logs():
                    play(pair)
            except (Violated, AssertionError) as error:
                findings.append(f"{words}: {error}")
                print(findings[-1])
    print(*findings, f"{len(findings)} findings", sep="\n")
    return bool(findings)


sys.exit(main())
