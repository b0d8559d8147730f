"""Asks every view of a pair, and the machines themselves."""

import html
import re
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from lab.machine import LIMIT_S
from lab.node import Node, daemon_argv
from lab.page import serve_page
from lab.waiting import wait_for

QUESTIONS = (
    "status",
    "top --once",
    "plan --any 1",
    "plan --lose n1",
    "plan --lose n2",
    "drain n1 --dry-run",
    "drain n2 --dry-run",
    "why node n2",
    "why vm {vm}",
    "vm show {vm}",
    "page /",
    "page /plan?lose=n1",
    "page /plan?lose=n2",
    "check",
)
"""`check` is last, because it waits longer for what hangs if the machine is busy."""
CHECK_LIMIT_S = 400
WIDE_SCREEN = {"COLUMNS": "1000"}
PAST = re.compile(r'^(incident +began|time +event|last recorded decision)|<div class="columns" id="past">', re.MULTILINE)
"""Where a view begins to tell history, which need not be true any more."""
BLOCK_END = re.compile(r"</(?:p|h\d|li|tr|article|section|div)>")


class Answer(NamedTuple):
    """What a user reads on a node. `code` is the exit status, or None for the web page."""

    node: str
    question: str
    code: int | None
    text: str

    def __str__(self) -> str:
        return f"{self.node}# {self.question}  (exit status {self.code})\n{self.text.strip()}\n"


class Machines(NamedTuple):
    """The hosts that are on, those whose corosync has the quorum, and the host of each QEMU process."""

    on: set[str]
    quorate: set[str]
    hosts: dict[str, str]

    def vms_on(self, node: str) -> set[str]:
        return {vm for vm, host in self.hosts.items() if host == node}


def inspect_machines(nodes: list[Node]) -> Machines:
    """Return the state of the machines, without asking corolistener or libvirt."""
    on = {node.name for node in nodes if node.on}
    quorate = {node.name for node in nodes if node.quorate()}
    hosts = {vm: node.name for node in nodes for vm in node.hypervisor.processes()}
    return Machines(on, quorate, hosts)


class Views:
    """Asks the views. It starts a web server once for each boot of a node."""

    def __init__(self) -> None:
        self._addresses: dict[str, str] = {}

    def ask_all(self, nodes: list[Node], vm: str) -> list[Answer]:
        """Return the answers of these nodes to all QUESTIONS."""
        for node in nodes:
            if node.boot_id not in self._addresses:
                self._addresses[node.boot_id] = serve_page(node)
        with ThreadPoolExecutor(2) as threads:
            asked = [threads.submit(self._ask, node, each.format(vm=vm)) for each in QUESTIONS for node in nodes]
        return [each.result() for each in asked]

    def _ask(self, node: Node, question: str) -> Answer:
        if question.startswith("page /"):
            address = self._addresses[node.boot_id] + question.removeprefix("page /")
            return Answer(node.name, question, None, wait_for(lambda: _read_page(address), f"{address} is complete", every=0.5))
        done = node.run(daemon_argv(*question.split()), check=False, timeout=CHECK_LIMIT_S, env=WIDE_SCREEN)
        return Answer(node.name, question, done.returncode, done.stderr + PAST.split(done.stdout)[0])


def _read_page(address: str) -> str:
    """Return the text of a page, a line for each block; '' while the page still waits for the daemon."""
    with urllib.request.urlopen(address, timeout=LIMIT_S) as response:
        page = response.read().decode()
    shown = PAST.split(page.partition('<div id="banners"')[2].partition(">")[2])[0]
    blocks = [html.unescape(re.sub("<[^>]*>", " ", block)).split() for block in BLOCK_END.split(shown)]
    text = "\n".join(" ".join(words) for words in blocks if words)
    return "" if "…" in text else text
