"""Draws bursts that a user might type, given the model's state."""

import itertools
import random
import re

from lab.walk.commands import MIGRATION_FLAGS
from lab.walk.model import ENDS, HOST, REWRITES, SNAPSHOT

CHANGES = {"edit": 2, "attach": 2, "detach": 2, "setmem": 1, "set": 2, "redefine": 2, "forget": 1}
SNAPSHOTS = {"snap": 3, "overlay": 2, "revert": 5, "unsnap": 3}
DISKS = {"commit": 4, "copy": 2, "resize": 1, "plug": 1}
MOVES = {"migrate": 5, "vmigrate": 4, "relocate": 1}
STOPS = {"stop": 3, "kill": 1, "restart": 3, "destroy": 2, "save": 3}
STARTS = {"start": 10, "vstart": 12, "starton": 4, "pstart": 3}
WEIGHTS = {
    "running": CHANGES
    | SNAPSHOTS
    | DISKS
    | MOVES
    | STOPS
    | {"shutdown": 3, "reboot": 2, "suspend": 3, "start": 1, "vstart": 1},
    "paused": CHANGES | SNAPSHOTS | DISKS | MOVES | STOPS | {"resume": 12, "start": 5},
    "off": CHANGES | SNAPSHOTS | STARTS | {"rename": 4, "clone": 4, "delete": 2, "stop": 1, "restart": 1, "migrate": 1},
    "saved": {"vstart": 14, "pstart": 1, "start": 1, "unsave": 2, "edit": 1, "set": 1, "stop": 1, "restart": 1, "migrate": 1},
}
"""What a user does with a VM in each state."""
OURS = {"start", "starton", "stop", "kill", "restart", "migrate", "relocate", "set", "forget"}
NEXT_STATES = {
    **dict.fromkeys(("start", "starton", "vstart", "resume", "restart"), "running"),
    **dict.fromkeys(("suspend", "pstart"), "paused"),
    **dict.fromkeys(ENDS, "off"),
    "save": "saved",
    "delete": "gone",
}
PREFIXES = {"snap": "s", "overlay": "x", "copy": "c", "attach": "d", "plug": "p", "edit": "t", "clone": "k", "rename": "r"}
NEW_IMAGES = {"overlay", "copy", "commit", "revert"}
"""A definition that is read before such a step, and written back after it, names the old image on plain libvirt too."""
SCOPED = {"attach", "detach", "rename"}
"""What these do depends on whether the VM runs. Beside a start, that may have changed."""
ONCE = {"clone", "delete", "redefine"}
HOST_EVENTS = {"": 55, "drain": 10, "libvirtd": 12, "daemon": 12, "halt": 6, "power": 5}
VMS_MOST = 4


class Dice:
    def __init__(self, seed, model):
        self._random = random.Random(seed)
        self._model = model
        self._numbers = itertools.count(1)

    def draw_burst(self, hosts):
        """`hosts`: the names of the working hosts."""
        event = self._draw_host_event(hosts)
        lanes = [self._draw_lane(vm, hosts, bool(event)) for vm in self._model.vms.values() if self._random.random() < 0.9]
        if event.startswith("power"):  # limits.md excuses the last seconds before a power loss
            delayed = [lane.replace(": ", f": wait {self._random.choice((1, 8, 20))}; ", 1) for lane in lanes]
            return " | ".join([f"{HOST}: {event}", *delayed])
        if event:
            lanes.append(f"{HOST}: wait {self._random.choice((0, 0.3, 1, 2))}; {event}")
        return " | ".join(lanes) or self.draw_burst(hosts)

    def _choose(self, weights):
        return self._random.choices(list(weights), list(weights.values()))[0]

    def _draw_host_event(self, hosts):
        host = self._random.choice(hosts)
        if self._model.down:
            return self._choose({f"boot {min(self._model.down)}": 7, "": 3})
        if self._model.drained:
            drained = min(self._model.drained)
            return self._choose({f"undrain {drained}": 6, f"halt {drained}": 1, f"libvirtd {host}": 1, "": 2})
        verb = self._choose(HOST_EVENTS)
        return f"{verb} {host}" if verb else ""

    def _draw_lane(self, vm, hosts, beside_host_event):
        """`likely` follows the fields as if every step succeeded."""
        likely = dict(vm.known)
        length = self._random.choice((1, 2, 3, 3, 4, 5))
        words = []
        while len(words) < length and likely["state"] in WEIGHTS:
            verb = self._choose(WEIGHTS[likely["state"]])
            argument = self._draw_argument(verb, likely, hosts)
            if argument is None or not self._makes_sense(verb, likely):
                continue
            if verb == "delete" and (words or beside_host_event):
                continue
            is_repeated = verb not in ONCE and self._random.random() < 0.08
            for _ in range(2 if is_repeated else 1):
                gap = f" &{self._random.choice((0, 0.1, 0.3, 0.6, 1))}" if self._random.random() < 0.2 else ";"
                words.append(f"{verb} {argument}".strip() + gap)
            likely |= _likely_changes(verb, argument, likely)
        verbs = {each.split()[0].rstrip(";") for each in words}
        if (verbs & REWRITES and verbs & NEW_IMAGES) or (verbs & SCOPED and verbs & {*STARTS, "restart"}):
            words = [re.sub(r" &[0-9.]+$", ";", each) for each in words]
        return f"{vm.key}: {' '.join(words)}".rstrip(";")

    def _draw_argument(self, verb, likely, hosts):
        """Return None if the verb lacks an object."""
        others = [host for host in hosts if host != likely["node"]] or hosts
        if verb in PREFIXES:
            return f"{PREFIXES[verb]}{next(self._numbers)}"
        match verb:
            case "migrate" | "starton" | "relocate":
                return self._random.choice(others)
            case "vmigrate":
                return f"{self._random.choice(others)}+{self._random.choice(list(MIGRATION_FLAGS))}".rstrip("+")
            case "revert":
                return self._random.choice([name for name in _snapshots(likely) if name.startswith("s")] or [None])
            case "unsnap":
                return self._random.choice(_snapshots(likely) or [None])
            case "resize":
                return next(self._numbers) + 1
            case "setmem" | "set":
                return self._random.randint(20, 32)
            case "redefine":
                return self._random.choice((0, 0, 1, 4))
        return ""

    def _makes_sense(self, verb, likely):
        has_overlay = "-x" in likely["hda"]
        match verb:
            case "attach":
                return not likely.get("sdb")
            case "detach":
                return bool(likely.get("sdb"))
            case "commit":
                return has_overlay
            case "clone":
                return len(self._model.vms) < VMS_MOST and not has_overlay
            case "delete":
                return len(self._model.vms) > 2
            case "snap" | "overlay":
                return len(_snapshots(likely)) < 2
        return likely["listed"] or verb not in OURS


def _snapshots(fields):
    return sorted(name.removeprefix(SNAPSHOT) for name, value in fields.items() if name.startswith(SNAPSHOT) and value)


def _likely_changes(verb, argument, likely):
    if likely["state"] == "saved" and verb not in ("vstart", "pstart", "unsave"):
        return {}
    match verb:
        case "vstart" | "pstart":
            return {"state": NEXT_STATES[verb], "listed": True}
        case "starton" | "relocate":
            return {"state": "running", "node": argument}
        case "migrate" | "vmigrate":
            return {"node": argument.partition("+")[0]}
        case "snap":
            return {SNAPSHOT + argument: True}
        case "overlay":
            return {SNAPSHOT + argument: True, "hda": f"-{argument}"}
        case "unsnap":
            return {SNAPSHOT + argument: None}
        case "commit" | "copy":
            return {"hda": ""}
        case "attach":
            return {"sdb": argument}
        case "detach":
            return {"sdb": None}
    return {"state": NEXT_STATES.get(verb, likely["state"])}
