"""`settings restart`: restarts the daemons that wait for it, one after the other, and stops at the first trouble.

The request goes to each node's server of `config pull`, so it needs the cluster's key. Each node judges its own state.
"""

import argparse
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

from corolistener.answers.changes import SharedSettings
from corolistener.answers.diagnosis import Diagnosed
from corolistener.cli.common import session, waiting
from corolistener.cli.common.waiting import Seen
from corolistener.client import ClientError
from corolistener.coroconf.facts import read_facts
from corolistener.coroconf.tree import parse
from corolistener.diagnosis import problems
from corolistener.diagnosis.rule import ERROR
from corolistener.effects.keys.keys import AUTHKEY
from corolistener.effects.peer import pull
from corolistener.errors import RequestRefused
from corolistener.host.corosync_conf import Versions
from corolistener.text import settings_text, vm_text

BY_HAND = "run `systemctl restart corolistener` on {}, one after the other, and check `corolistener status` in between"
AGAIN = "no other node is restarted; `corolistener status` shows more, and `corolistener settings restart` continues"
BACK_S = 60.0
IN_MOTION = ("starting", "in-doubt")
"""The states of a VM whose end a restart waits for."""
WATCHED = ("duty-doubtful", "node-takes-no-vms", "heartbeat-missing")
"""The warnings that count as trouble, besides all errors."""


def offer_restart(args: argparse.Namespace) -> int:
    """After a change, restart with --restart, or if the user at the terminal agrees. Returns the exit status."""
    if not (args.restart or session.is_interactive()):
        return 0
    state: SharedSettings = session.request(args.config, "settings-status", {})
    if not (due := _nodes_needing_restart(state)):
        return 0
    if not args.restart and not all(node["member"] for node in state["nodes"]):
        return 0  # the restart would be refused
    question = f"Restart the daemon on {_join_names(due)} now, one after the other? VMs and service keep running."
    if args.restart or session.is_agreed(question):
        return run(args)
    return 0


def run(args: argparse.Namespace) -> int:
    """Restart the daemons, the master's last. Returns the exit status. Raises RequestRefused, ConfigError, ClientError."""
    state: SharedSettings = session.request(args.config, "settings-status", {})
    if not (due := _nodes_needing_restart(state)):
        by_hand = [line for topic, line in settings_text.node_remarks(state, "") if topic == "restart"]
        print("\n".join(by_hand) or "no daemon waits for a restart")
        return int(bool(by_hand))
    cluster = _Cluster(args)
    if why := cluster.find_restart_obstacle(cluster.before):
        raise RequestRefused("not-now", f"nothing is restarted: {why}; by hand, {BY_HAND.format(_join_names(due))}")
    for node in sorted(due, key=lambda node: node == cluster.before["master"]):
        if why := cluster.restart_when_ready(node):
            raise RequestRefused("not-now", f"{due[node]} is not restarted: {why}; {AGAIN}")
        print(f"restarting the daemon on {due[node]}", flush=True)
        if status := waiting.poll_until_done(BACK_S, partial(cluster.poll_restarted_node, node), AGAIN):
            return status
    print("the settings are in effect")
    return 0


def _nodes_needing_restart(state: SharedSettings) -> dict[int, str]:
    """Return the names of the nodes on which a restart would apply a setting, by id."""
    due = (node for node in state["nodes"] if settings_text.keys_applied_by_restart(node["restart"]))
    return {node["id"]: node["name"] or f"node {node['id']}" for node in due}


def _join_names(due: dict[int, str]) -> str:
    return vm_text.join_words(list(due.values()))


class _Cluster:
    """Asks the nodes, and compares the cluster with its state `before` the first restart."""

    def __init__(self, args: argparse.Namespace) -> None:
        self._config = args.config
        settings = session.load_settings(args.config)
        conf = Path(settings.cluster.corosync_conf)
        keys = (Path(settings.cluster.key_file), AUTHKEY)
        self._pull = pull.Pull(conf, keys, settings.cluster.pull_port)
        self._addresses = {int(node.nodeid): node.addresses for node in read_facts(parse(Versions(conf).read_bytes())).nodes}
        self.before = self._fetch_diagnosis()
        self._names = vm_text.node_names(self.before["nodes"])

    def _fetch_diagnosis(self) -> Diagnosed:
        with session.open_reader(self._config) as daemon:
            return problems.fetch_diagnosis(daemon.request)

    def request_restart(self, node: int, now: bool) -> str:
        """Ask a node whether its daemon can be restarted, or with `now` to do that. Returns the objection, or ''."""
        why = "it is not in this node's corosync.conf"
        for address in self._addresses.get(node, ()):  # not in parallel, because each request is carried out
            found = pull.query_other_nodes(replace(self._pull, source=address, restart=now))
            if found.answers:
                return ""
            why = found.failures[0][1]
            if why.startswith("refused: "):
                return why.removeprefix("refused: ")
            if now and why == pull.CLOSED:
                return ""  # systemd has ended the daemon before it could answer
        return why

    def find_restart_obstacle(self, found: Diagnosed) -> str:
        """Return why no daemon should be restarted now, or ''."""
        for why in new_troubles(self.before, found):
            return why
        with session.open_reader(self._config) as daemon:
            if moving := [each["name"] for each in session.fetch_vms(daemon)["vms"] if each["to"] is not None]:
                return f"{moving[0]} is moving"
        for node, name in self._names.items():
            if why := self.request_restart(node, now=False):
                return f"{name} is not ready: {why}"
        return ""

    def restart_when_ready(self, node: int) -> str:
        """Return '' once the node restarts its daemon, or the objection that remains after BACK_S.

        A node that was ready may be busy again, because the daemon that has just returned changes the ledger. A repeated
        request is harmless: a daemon restarts only while a setting waits for that.
        """
        ends = time.monotonic() + BACK_S
        shown = ""
        while True:
            try:
                why = self.find_restart_obstacle(self._fetch_diagnosis()) or self.request_restart(node, now=True)
            except (ClientError, RequestRefused) as error:  # after a lost answer, this node's own daemon may be restarting
                why = str(error)
            if not why or time.monotonic() >= ends:
                return why
            if why != shown:
                print(f"waiting to restart {self._names[node]}: {why}", flush=True)
                shown = why
            time.sleep(waiting.POLL_S)

    def poll_restarted_node(self, node: int) -> Seen:
        """Return whether the node is back with the new settings, and the cluster is as well as before."""
        name = self._names[node]
        try:
            state: SharedSettings = session.request(self._config, "settings-status", {})
            if node in _nodes_needing_restart(state) or not any(
                each["id"] == node and each["current"] for each in state["nodes"]
            ):
                return Seen(f"waiting for {name}")
            why = self.find_restart_obstacle(self._fetch_diagnosis())
        except (ClientError, RequestRefused):
            return Seen(f"waiting for {name}")  # this node's own daemon is restarting
        return Seen(why) if why else Seen(f"{name} is back", 0)


def new_troubles(before: Diagnosed, found: Diagnosed) -> Iterator[str]:
    """Yield what is in motion, or worse than before. An error that was there before may be what the setting repairs."""
    names = vm_text.node_names(found["nodes"])
    yield from (f"{names[each['id']]} is not a member" for each in found["nodes"] if not each["member"])
    known = {(each["code"], each["subject"]) for each in before["problems"]}
    for each in found["problems"]:
        if (each["code"], each["subject"]) not in known and (each["level"] == ERROR or each["code"] in WATCHED):
            yield each["text"]
    had, has = (each["vms"]["states"] if "vms" in each else {} for each in (before, found))
    yield from (f"a VM is {state}" for state in IN_MOTION if has.get(state))
    if has.get("suspended", 0) > had.get("suspended", 0):
        yield "a VM is suspended"
