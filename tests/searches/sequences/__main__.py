"""The program behind scripts/sequences."""

import argparse
import multiprocessing
import os
import sys
from collections import Counter, defaultdict
from functools import partial
from pathlib import Path

from corolistener.sim.runs.script import shown

from . import events, play, remedies

ABOUT = """\
Plays sequences of ordinary events in the simulator, and lists those that end badly. The exit status is then 1.

  scripts/sequences --events 2
  scripts/sequences --events 0 --drawn 100 --from 5000 --divide 1
  scripts/sequences "pair: n1 dies, +nas-brief"      shows what the nodes log
"""


def show(sequence: events.Sequence, divided_by: int) -> int:
    room, ending = play.told(sequence, divided_by)
    if ending.down:
        ending = remedies.end_with_remedies(room)
    began = room.events[0].at
    for at, host, what in room.world.told:
        if at >= began and (text := shown(what)):
            print(f"{(at - began) / 1000:7.2f} {f'n{host}' if host else '  '} {text}")
    print(ending)
    return int(bool(ending.wrong))


def play_all(sequences: list[events.Sequence], divided_by: int, jobs: int, finish: play.Finish) -> dict:
    batches = defaultdict(list)
    for each in sequences:
        batches[each.cluster, each.events[0]].append(each)
    found = {}
    with multiprocessing.Pool(jobs, maxtasksperchild=1) as pool:
        for played in pool.imap_unordered(partial(play.endings, divided_by=divided_by, finish=finish), batches.values()):
            found |= played
            for sequence, ending in played.items():
                if ending.wrong:
                    print(f"{sequence}  => {'; '.join(ending.wrong)}", flush=True)
            print(f"{len(found)} of {len(sequences)} are played", file=sys.stderr, flush=True)
    return found


def main() -> int:
    parser = argparse.ArgumentParser("scripts/sequences", description=ABOUT, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("sequence", nargs="?", help="play only this one")
    parser.add_argument("--cluster", choices=events.CLUSTERS, action="append", help="default: all")
    parser.add_argument("--events", type=int, choices=range(5), default=3, help="play all of up to this length (default: 3)")
    parser.add_argument("--daemons", choices=("with", "without"), help="only sequences with, or without, an event of a daemon")
    parser.add_argument("--share", type=int, choices=range(1, 1001), default=1, metavar="N", help="of three or more, one in N")
    parser.add_argument("--drawn", type=int, default=0, metavar="N", help="also play N drawn ones of four to six events")
    parser.add_argument("--from", type=int, default=0, dest="first", metavar="SEED", help="the first seed of these")
    parser.add_argument("--list", type=Path, metavar="FILE", help="play those at the beginning of this file's lines instead")
    parser.add_argument("--divide", type=int, choices=range(1, 7), default=6, help="divide the long timers (default: by 6)")
    parser.add_argument("--jobs", type=int, choices=range(1, 257), default=os.cpu_count(), metavar="N")
    args = parser.parse_args()
    try:
        sequences = chosen(args)
    except (OSError, ValueError) as error:
        parser.exit(2, f"sequences: {error}\n")
    if args.sequence:
        return show(sequences[0], args.divide)
    found = play_all(sequences, args.divide, args.jobs, remedies.end_with_remedies)
    for reason, count in Counter(reason for ending in found.values() for reason in ending.accepted).most_common():
        print(f"{count:6} accepted: {reason}")
    wrong = sum(bool(ending.wrong) for ending in found.values())
    print(f"{len(found)} sequences, {wrong} ended badly")
    return int(bool(wrong))


def chosen(args: argparse.Namespace) -> list[events.Sequence]:
    if args.sequence:
        return [events.read(args.sequence)]
    if args.list:
        return [events.read(line.partition("=>")[0]) for line in args.list.read_text().splitlines() if "=>" in line]
    clusters = args.cluster or events.CLUSTERS
    drawn = map(events.drawn, range(args.first, args.first + args.drawn))
    every = [each for cluster in clusters for each in events.every(cluster, args.events, args.share)]
    found = every + [each for each in drawn if each.cluster in clusters]
    if args.daemons:
        return [each for each in found if each.has_daemon_event == (args.daemons == "with")]
    return found


sys.exit(main())
