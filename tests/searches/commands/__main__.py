"""The program behind scripts/commands."""

import argparse
import multiprocessing
import os
import re
import sys
from collections import defaultdict
from collections.abc import Collection
from functools import partial
from pathlib import Path

from corolistener.sim.runs.script import shown

from . import cases, judge, play, site

ABOUT = """\
Gives commands in each state of a VM and of its host, and lists the cases that break a rule. The exit status is then 1.

  scripts/commands --match '/held: stop'
  scripts/commands "pair/running/member: stop, start, host-dies"      shows what the nodes log
"""


def show(case: cases.Case) -> None:
    played = play.reach(case)
    play.finish(played)
    record = played.record
    lines = [(at, f"n{host} {text}" if host else text) for at, host, what in played.world.told if (text := shown(what))]
    lines += [(end.at, f"== {end.vm} {end.how.value} on n{end.node}") for end in record.ends]
    for at, machines in record.history:
        lines.append((at, "== " + ", ".join(f"{each.name} {each.condition} on n{each.host}" for each in machines.guests)))
    began = record.steps[0].at
    for at, text in sorted(lines, key=lambda line: line[0]):
        if at >= began:
            print(f"{(at - began) / 1000:7.2f} {text}")


def play_all(jobs: int, wanted: Collection[cases.Case]) -> play.Records:
    batches = defaultdict(list)
    for each in wanted:
        batches[each.cluster, each.path[0]].append(each)
    found = {}
    with multiprocessing.Pool(jobs, maxtasksperchild=1) as pool:
        for played in pool.imap_unordered(play.records, batches.values()):
            found |= played
    return found


def chosen(args: argparse.Namespace) -> list[cases.Case]:
    if args.case:
        found = [cases.read(args.case)]
    elif args.list:
        found = [cases.read(line.partition("=>")[0]) for line in args.list.read_text().splitlines() if "=>" in line]
    else:
        found = cases.every(args.share)
    if unknown := [name for each in found for name in each.steps if not site.is_step(name)]:
        raise ValueError(f"no step is named {unknown[0]!r}; see tests/searches/commands/cases.py")
    found = [each for each in found if re.search(args.match, str(each))]
    if not found:
        raise ValueError("no case is selected")
    return found


def main() -> int:
    parser = argparse.ArgumentParser("scripts/commands", description=ABOUT, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("case", nargs="?", help="play only this one")
    parser.add_argument("--match", default="", metavar="REGEX", help="play only the cases with this in their name")
    parser.add_argument("--share", type=int, choices=range(1, 1001), default=1, metavar="N", help="play one in N")
    parser.add_argument("--list", type=Path, metavar="FILE", help="play the cases of an earlier output instead")
    parser.add_argument("--jobs", type=int, choices=range(1, 257), default=os.cpu_count(), metavar="N")
    args = parser.parse_args()
    try:
        wanted = chosen(args)
        if args.case:
            show(wanted[0])
    except (OSError, ValueError, re.error) as error:
        parser.exit(2, f"commands: {error}\n")
    except site.Impossible:
        parser.exit(2, "commands: a step of this case is impossible in its state\n")
    verdicts = play.verdicts(wanted, partial(play_all, args.jobs))
    wrong = {case: found for case, found in sorted(verdicts.items()) if found}
    for case, found in wrong.items():
        print(f"{case}  => {'; '.join(each.text for each in found)}")
    for rule in judge.RULES:
        print(f"{sum(any(each.rule == rule for each in found) for found in wrong.values()):6} break: {rule}")
    print(f"{len(verdicts)} cases, {len(wrong)} break a rule")
    return int(bool(wrong))


sys.exit(main())
