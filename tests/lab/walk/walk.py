"""Plays bursts, and collects what is wrong at the quiet moment after each."""

import contextlib
import itertools
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from lab.machine import LabError
from lab.walk import commands, judge
from lab.walk.drawing import Dice
from lab.walk.model import HOST, TIMED_OUT, Model, Step
from lab.walk.site import corolistener, open_site

STEP = re.compile(r"\s*([^;&]+)(?:;|&([\d.]+)|$)")
QUIET_S = 30
FAILOVER_S = 100
UNSTEADY = (OSError, KeyError, ValueError, StopIteration, LabError, subprocess.TimeoutExpired)
"""What a look raises if an instance ends, or libvirtd restarts, just then."""


class Walk:
    def __init__(self, site):
        self._site = site
        self._begun = time.monotonic()
        self._still_wrong = set()
        self.model = Model()
        self.findings = []

    def say(self, text):
        print(f"[{time.monotonic() - self._begun:6.1f}] {text}", flush=True)

    def create_vms(self, names):
        for name, node in zip(names, itertools.cycle(self._site.nodes.values())):
            self.model.vms[name] = self._site.create_vm(name, node)
        self.judge_quiet_moment("the start", FAILOVER_S)

    def play_random_bursts(self, seed, count):
        dice = Dice(seed, self.model)
        for _ in range(count):
            self.play(dice.draw_burst([node.name for node in self._site.working_nodes(self.model)]))

    def fail_every_host(self):
        """Start all VMs, and cut the power of each host that has one. They must boot from their newest disks."""
        self._repair_hosts()
        starts = [
            f"{vm.key}: {'resume' if vm.known['state'] == 'paused' else 'vstart'}"
            for vm in self.model.vms.values()
            if vm.known["state"] != "running"
        ]
        if starts:
            self.play(" | ".join(starts))
        for host in sorted({vm.known["node"] for vm in self.model.vms.values()}):
            self._repair_hosts()
            self.play(f"{HOST}: power {host}")

    def _repair_hosts(self):
        steps = [f"boot {host}" for host in sorted(self.model.down)] + [
            f"undrain {host}" for host in sorted(self.model.drained)
        ]
        if steps:
            self.play(f"{HOST}: {'; '.join(steps)}")

    def play(self, burst):
        self.say(burst.strip())
        lanes = burst.split("|")
        with ThreadPoolExecutor(len(lanes)) as threads:
            list(threads.map(self._play_lane, lanes))
        self.judge_quiet_moment(burst.strip(), FAILOVER_S if self.model.lost else QUIET_S)

    def _play_lane(self, text):
        lane, _, steps = text.partition(":")
        begun = []
        with ThreadPoolExecutor(len(steps)) as threads:
            for words, gap in STEP.findall(steps.strip()):
                verb, _, argument = words.strip().partition(" ")
                if verb == "wait":
                    time.sleep(float(argument))
                    continue
                begun.append(threads.submit(self._take_step, Step(lane.strip(), verb, argument, awaited=not gap)))
                if gap:
                    time.sleep(float(gap))
                else:
                    begun[-1].result()
        for each in begun:
            each.result()

    def _take_step(self, step):
        step.begun = time.monotonic()
        self.model.steps.append(step)
        typist = commands.type_on_host if step.lane == HOST else commands.type_on_vm
        try:
            step.status, said = typist(self._site, self.model, step)
        except LabError as error:  # its host has lost its power
            step.status, said = TIMED_OUT, str(error)
        if step.sure:
            step.ended = time.monotonic()
        why = " ".join(said.split())[-260:] if step.status else ""
        self.say(f"    {step.lane}: {step.verb} {step.argument} -> {step.status} ({time.monotonic() - step.begun:.1f} s) {why}")

    def judge_quiet_moment(self, burst, limit_s):
        """Wait until two looks in a row find nothing new, and the same VMs. A fault that stays is reported once."""
        deadline = time.monotonic() + limit_s
        before = None
        while True:
            wrong, seen = self._look(before)
            news = [each for each in wrong if each not in self._still_wrong]
            is_steady = before is not None and all(before[key].fields == seen[key].fields for key in seen)
            if (is_steady and not news) or time.monotonic() > deadline:
                break
            before = None if news else seen
            time.sleep(1 if news else 2.5)
        self._still_wrong = set(wrong)
        if news:
            self._report(burst, news)
        self.model.accept(seen)
        self.say("  = " + "; ".join(f"{vm.key} {vm.known['state']} on {vm.known['node']}" for vm in self.model.vms.values()))

    def _look(self, before):
        try:
            wrong, seen = judge.examine(self._site, self.model)
        except UNSTEADY as error:
            return [f"the machines do not answer: {error!r}"], {}
        for key, now in seen.items():
            if before and now.fields["state"] == "running" and now.counts == before[key].counts:
                wrong.append(f"{key}: runs, but does not write")
        return wrong, seen

    def _report(self, burst, news):
        self.findings += [f"after `{burst}`: {each}" for each in news]
        self.say("WRONG:" + "".join(f"\n      {each}" for each in news))
        for node in self._site.working_nodes(self.model):
            self.say(f"{node.name}:\n{corolistener(node, 'vm list')[1]}\n" + "\n".join(node.log_lines()[-40:]))


@contextlib.contextmanager
def walking(nodes):
    """Provide a walk with three running VMs. Afterwards, its findings include double runs and the daemons' exceptions."""
    with open_site(nodes) as site:
        walk = Walk(site)
        walk.create_vms("abc")
        yield walk
        walk.findings += judge.double_runs(site.made.witness)
        walk.findings += [
            f"{name} has logged an exception" for name, node in site.nodes.items() if "Traceback" in node.log_text()
        ]
