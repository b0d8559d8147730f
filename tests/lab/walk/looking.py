"""Asks QEMU, libvirt and the daemons about the walk's VMs."""

import json
import os
import re
import socket
from typing import NamedTuple
from xml.etree import ElementTree

from corolistener.client import ClientError, connect_to_read
from corolistener.errors import RequestRefused
from corolistener.wire.control.frames import RUN_DIRECTORY
from lab import guest
from lab.walk.model import SNAPSHOT

MONITOR = ".walk"
"""The suffix of the walk's own monitor. The witness occupies the last one of the command line."""
COUNTS_AT = 0x7E00


class Instance(NamedTuple):
    node: str
    pid: int
    argv: list


def instances_by_uuid(nodes):
    found = {}
    for node in nodes:
        for process in node.processes():
            if "-uuid" in process.argv and "qemu-system" in process.argv[0]:
                uuid = process.argv[process.argv.index("-uuid") + 1]
                found.setdefault(uuid, []).append(Instance(node.name, process.pid, process.argv))
    return found


def rows_by_uuid(nodes):
    """Return `vm list` of the first daemon that answers."""
    for node in nodes:
        try:
            with connect_to_read(str(node.path(RUN_DIRECTORY))) as daemon:
                return {row["uuid"]: row for row in daemon.request("vms")["vms"]}
        except (ClientError, RequestRefused):
            continue
    return {}


def ask_qemu(instance):
    """Return an instance's fields, and the counters in its guest's memory; those are None before its boot."""
    option = next(word for word in instance.argv if f"{MONITOR}," in word)
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(4)
        connection.connect(f"/proc/{instance.pid}/root{option.removeprefix('unix:').partition(',')[0]}")
        stream = connection.makefile("rw")

        def ask(command, arguments=None):
            print(json.dumps({"execute": command, "arguments": arguments or {}}), file=stream, flush=True)
            return next(answer for answer in map(json.loads, stream) if "return" in answer or "error" in answer)["return"]

        ask("qmp_capabilities")
        fields = {"state": "running" if ask("query-status")["running"] else "paused", "sdb": None}
        for drive in ask("query-block"):
            image = drive["inserted"]["image"]
            name = re.match(r"[\w.-]+", image["filename"].rpartition("/")[2])[0]
            if "ide" in drive["qdev"]:
                fields["hda"] = name
                fields["size"] = image["virtual-size"] >> 20
            elif "scsi" in drive["qdev"]:
                fields["sdb"] = name
        dump = ask("human-monitor-command", {"command-line": f"xp /{guest.COUNTS.size}bx {COUNTS_AT}"})
    magic, *counts = guest.COUNTS.unpack(bytes.fromhex("".join(re.findall(r" 0x(\w\w)", dump))))
    return fields, guest.Counts(*counts) if magic == guest.MAGIC else None


def fields_of_definition(domain):
    disks = {disk.find("target").get("dev"): disk.find("source").get("file") for disk in domain.iterfind("devices/disk")}
    return {
        "hda": os.path.basename(disks["hda"]),
        "sdb": os.path.basename(disks["sdb"]) if "sdb" in disks else None,
        "title": domain.findtext("title"),
        "memory": int(domain.findtext("currentMemory")) >> 10,
    }


def ask_libvirt(node, uuids):
    """Return the fields of each of these VMs that the node's libvirt has. One virsh asks all, to save time."""
    script = "echo %VM; dominfo {0}; echo %PART; dumpxml --inactive {0}; echo %PART; snapshot-list {0} --name"
    answers = node.hypervisor.ask("; ".join(map(script.format, uuids))).stdout.split("%VM")[1:]
    found = {}
    for uuid, answer in zip(uuids, answers, strict=True):
        info, xml, snapshots = answer.split("%PART")
        if not xml.strip():
            continue
        facts = dict(re.findall(r"(?m)^([\w ]+): +(.*)$", info))
        state = facts["State"].removeprefix("shut ")
        found[uuid] = {
            "state": "saved" if state == "off" and facts["Managed save"] == "yes" else state,
            "name": facts["Name"],
            "persistent": facts["Persistent"] == "yes",
            **fields_of_definition(ElementTree.fromstring(xml)),
            **{SNAPSHOT + name: True for name in snapshots.split()},
        }
    return found
