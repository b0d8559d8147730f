"""Gives the subcommands access to the settings and to the daemon. If the cluster is in panic mode, `request` prints a warning
on stderr.

Only the functions that load the settings import their schema, because that import takes longer than most commands.
"""

import contextlib
import os
import re
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from corolistener.answers.changes import Changed
from corolistener.answers.status import Status
from corolistener.answers.vms import Forecast, UnprotectedRow, Vm, Vms
from corolistener.cli.common.parser import complain, did_you_mean
from corolistener.client import Client, ClientError, connect_admin, connect_to_read
from corolistener.core.model.ineligibility import REMEDIES, WORDS
from corolistener.core.protocol import commands, unmanaged
from corolistener.errors import ConfigError, RequestRefused
from corolistener.settings import saved, words
from corolistener.text import hold_text, render, unprotected_text, vm_text
from corolistener.wire.control.frames import CLIENT, DIGITS_MOST

if TYPE_CHECKING:
    from corolistener.coroconf.facts import Facts
    from corolistener.coroconf.tree import Document
    from corolistener.settings.schema import Settings

VIRSH_VERBS = {"stop": "shutdown", "restart": "reboot"}
"""What takes the place of a subcommand of `vm` for an unmanaged VM."""
CHANGE_SILENCE_S = 60.0
"""Timeout in seconds for the daemon's answer to a change request. A slow disk on one node can delay the answer. This timeout
is longer than the daemon's own timeout for the request."""
NUMBERED = re.compile(rf"n(?:ode)?[ -]?([0-9]{{1,{DIGITS_MOST}}})", re.IGNORECASE | re.ASCII)
"""Matches a node id such as `n4` or `node 4`. Commands print this form for a node that has no name."""


def load_settings(config: str | None) -> "Settings":
    """Load the settings. If the settings file is unusable, print a warning and fall back to the last good settings.

    Raises ConfigError if the fallback is not available either.
    """
    from corolistener.settings import last_good, schema

    try:
        return schema.load(config)
    except ConfigError as error:
        kept, _ = last_good.load(config)
        complain(f"{error}; the last good settings are used")
        return kept


def run_directory(config: str | None) -> str:
    """Return the directory of the daemon's sockets, also for a user who may not read the settings. Raises ConfigError."""
    from corolistener.settings import last_good, schema

    try:
        return schema.load(config).paths.run
    except ConfigError:
        if (directory := last_good.guess_run_directory(config)) is None:
            raise
        return directory


def open_reader(config: str | None) -> Client:
    """Open a session for reading. Raises ConfigError, ClientError."""
    return _connect_to_daemon(config, connect_to_read)


def open_admin(config: str | None, silence_s: float = CHANGE_SILENCE_S) -> Client:
    """Open a session on the admin socket. Raises ConfigError, ClientError."""
    return _connect_to_daemon(config, lambda directory: connect_admin(directory, silence_s))


def request(config: str | None, verb: str, args: dict[str, Any], progress: bool = False) -> Any:
    """Send one request on the admin socket and return the answer. Raises ConfigError, ClientError, RequestRefused.

    Assign the answer to a variable of its type (corolistener.answers), so that mypy checks the keys. With `progress`, the
    steps of a change of corosync.conf are printed.
    """
    with open_admin(config) as daemon:
        warn_of_panic(status := daemon.status())
        return daemon.request(verb, args, render.Progress(vm_text.node_names(status["nodes"])) if progress else None)


def change_corosync_conf(config: str | None, verb: str, args: dict[str, Any]) -> Changed:
    """Request a change of corosync.conf, and print its progress, its result and warnings. Returns the answer.

    Raises ConfigError, ClientError, RequestRefused.
    """
    from corolistener.coroconf import rekey, restart

    answer: Changed = request(config, verb, args, progress=True)
    print(render.describe_config_change(answer), flush=True)
    if told := render.probation_notice(answer):
        print(told, flush=True)
    files = _read_conf_before_and_after(config, answer["version"])
    _print_vote_warnings(config, answer, files)
    if files and (waiting := restart.changed(*files)):
        complain(restart.advice(waiting))
        with contextlib.suppress(ClientError, RequestRefused), open_reader(config) as daemon:
            if hold_text.held_nodes(daemon.status()):
                complain(f"warning: repair all daemons first: {hold_text.DANGER}")
    if files and rekey.changes_crypto(*files):
        complain(rekey.ADVICE)
    return answer


def is_conf_agreed(status: Status) -> bool:
    """Return whether a quorum has a master, and each member has the corosync.conf in force. Then a repetition is needless."""
    members = [each for each in status["nodes"] if each["member"]]
    version = status["file"]["version"]
    differs = any(each["config_version"] != version or "config-differs" in each["why"] for each in members)
    return status["quorate"] and status["master"] is not None and not differs


def _print_vote_warnings(config: str | None, answer: Changed, files: "tuple[Document, Document] | None") -> None:
    """Warn if no vote is to spare, and say what the new number of nodes needs. `files`: the result of
    `_read_conf_before_and_after`."""
    from corolistener.coroconf.facts import read_facts

    before, after = map(read_facts, files) if files else (None, None)
    if "needed" in answer and not (after and after.two_node and len(after.nodes) <= 2):
        complain(render.quorum_margin_warning(answer["votes"], answer["needed"]))
    if (
        before
        and after
        and len(before.nodes) != len(after.nodes)
        and (told := tie_breaker_advice(config, after, len(after.nodes)))
    ):
        print(told, flush=True)


def tie_breaker_advice(config: str | None, facts: "Facts", nodes: int) -> str:
    """Return what the cluster needs with this number of nodes, or ''. The master itself adds and removes the disk's arbiter."""
    disk = load_settings(config).disk
    if facts.arbiter or (disk.device and disk.arbiter and not facts.qdevice):
        return ""
    return render.tie_breaker_advice(nodes, facts.qdevice)


def _read_conf_before_and_after(config: str | None, version: int) -> "tuple[Document, Document] | None":
    """Return the content of corosync.conf before and after the change to `version`, or None if this node lacks either file.

    The old content is read from the saved versions, because the user may have edited the live file before running
    `config push`.
    """
    from corolistener.coroconf.tree import parse
    from corolistener.host.corosync_conf import Versions
    from corolistener.settings import schema

    try:
        versions = Versions(schema.load(config).cluster.corosync_conf)
        earlier = [each.id.version for each in versions.list_saved() if each.id.version < version]
        if not earlier or versions.read_current_version().id.version < version:
            return None
        return parse(versions.read_saved_version(earlier[-1])), parse(versions.read_bytes())
    except ConfigError:
        return None


def _connect_to_daemon(config: str | None, open_session: Callable[[str], Client]) -> Client:
    """Open a session with the daemon. Settings that the daemon has accepted are not validated again.

    If the settings file is unusable, the daemon keeps running with the last good settings. In that case, this function looks
    for the socket in the run directory that those settings specify.
    """
    if directory := saved.run_directory_if_unchanged(config):
        return open_session(directory)

    from corolistener.settings import last_good, schema

    try:
        return open_session(schema.load(config).paths.run)
    except ConfigError as error:
        directory = last_good.guess_run_directory(config)
        if directory is None:
            raise
        try:
            session = open_session(directory)
        except ClientError:
            if os.path.exists(f"{directory}/{CLIENT}"):
                raise  # a daemon runs, but this user may not connect to it
            raise error from None
        complain(f"{error}; asking the daemon that runs with the last good settings")
        return session


def warn_of_panic(status: Status) -> None:
    """Print a line on stderr if the cluster is in panic mode or disarmed, and one for each held node."""
    if status["panic"]:
        complain(render.panic_warning(status["panic"]))
    for node in hold_text.held_nodes(status):
        complain(f"{vm_text.node_names(status['nodes'])[node]} {hold_text.HELD}; {hold_text.REPAIR}")


def warn_of_faulty_nodes(daemon: Client) -> None:
    """Print a line on stderr for each member that a fault keeps from taking VMs, because a plan leaves that node out."""
    nodes = fetch_vm_summary(daemon)["nodes"]
    names = vm_text.node_names(nodes)
    for node in nodes:
        if node["why"] in REMEDIES:
            complain(f"{vm_text.node_name(names, node['id'])} takes no VMs: {WORDS[node['why']]}; {REMEDIES[node['why']]}")


def warn_of_resets(daemon: Client, nodes: list[int]) -> None:
    """Print which held hosts would be reset if these nodes left the ring. Raises ClientError."""
    status = daemon.status()
    held = hold_text.held_nodes(status)
    if not held:
        return
    try:
        gaps = fetch_plan(daemon, lose=nodes)["gaps"]
    except RequestRefused:  # too few daemons work
        complain(f"warning: {hold_text.DANGER}: repair the daemon first")
        return
    endangered = [node for gap in gaps if gap["why"] == "hold-ends" for node in gap["nodes"]]
    names = vm_text.node_names(status["nodes"])
    gone = vm_text.join_words([vm_text.node_name(names, node) for node in nodes])
    for node in held:
        if node in nodes or node in endangered:
            danger = f"the end of corosync on {gone} would reset the held {names[node]}"
            complain(f"warning: {danger}, and stop the VMs there: repair the daemon first")


def warn_of_panic_if_running(config: str | None) -> None:
    """Call `warn_of_panic` for a listing that also works without a daemon."""
    with contextlib.suppress(ConfigError, ClientError, RequestRefused), open_reader(config) as daemon:
        warn_of_panic(daemon.status())


def warn_of_state(status: Status, as_json: bool) -> None:
    """Print warnings if the cluster is in panic mode or this node has no quorum, or waits for a vote or a proof.

    The panic warning always goes to stderr. The others go to stderr if `as_json` is set, else to stdout.
    """
    warn_of_panic(status)
    if not status["quorate"]:
        (complain if as_json else print)(render.NO_QUORUM)
    for line in render.wait_lines(status):
        (complain if as_json else print)(line)


def is_interactive() -> bool:
    """Return whether stdin and stdout are a terminal, so that the user can answer questions."""
    return sys.stdin.isatty() and sys.stdout.isatty()


def is_agreed(question: str) -> bool:
    """Ask the operator at the terminal. The end of the input is a no."""
    try:
        return input(f"{question} [y/N] ").strip().lower() in ("y", "yes")
    except EOFError:
        print()
        return False


def require_confirmation(question: str) -> None:
    """Ask the operator at the terminal, and return if the answer is yes. Raises RequestRefused."""
    print(f"{question} [y/N] ", end="", flush=True)
    line = sys.stdin.readline()
    if not line.endswith("\n"):
        print()
        raise no_answer_error()
    if line.strip().lower() not in ("y", "yes"):
        raise RequestRefused("cancelled", "cancelled; nothing was changed")


def no_answer_error() -> RequestRefused:
    """Return the error that ends a command whose question got no answer."""
    return RequestRefused("cancelled", "no answer, so nothing was changed; --yes goes on without a question")


# -- nodes


def resolve_node(config: str | None, node: str, lost: bool = False) -> int:
    """Convert a node argument of the command line to a node id. See `resolve_nodes`."""
    found = resolve_nodes(config, [node], lost)
    if len(found) > 1:
        raise RequestRefused("no-such-node", f"expected one node, found {node!r}")
    return found[0]


def resolve_nodes(config: str | None, nodes: Sequence[str], lost: bool = False) -> list[int]:
    """Convert node arguments of the command line to node ids, without duplicates. Raises RequestRefused.

    For the accepted forms, see the function `match_node`. If `lost` is set, also accept the id of a node that was removed from
    the nodelist but is still in the cluster's records.
    """
    with open_reader(config) as daemon:
        status = daemon.status()
        listed = [(each["id"], each["name"]) for each in status["nodes"]]
        if lost and any(_is_whole_number(node) and int(node) not in dict(listed) for node in nodes):
            remembered = {
                *status["waits_for"],
                *(each["node"] for each in status["owed"]),
                *(each["node"] for each in status["proven"]),
            }
            remembered.update(each["id"] for each in fetch_vm_summary(daemon)["nodes"])
            listed += [(node, "") for node in sorted(remembered - dict(listed).keys())]
    return list(dict.fromkeys(match_node(node, listed) for text in nodes for node in _split_node_argument(text, listed)))


def print_node_names(config: str | None, typed: Sequence[str]) -> None:
    """Print the name of each node that was given by its id, for commands whose answer would not show which host is meant."""
    names = fetch_node_names(config)
    for node in resolve_nodes(config, typed):
        if names.get(node, f"node {node}") not in (*typed, f"node {node}"):
            print(f"node {node} is {names[node]}", flush=True)


def _split_node_argument(text: str, nodes: Sequence[tuple[int, str]]) -> list[str]:
    """Return the nodes in one argument: "n1,n2" and "n1 n2" are two, and "node 4" is one."""
    if not _matching_node_ids(text, nodes):
        with contextlib.suppress(ValueError):
            return words.parse_list(text, lambda word: _matching_node_ids(word, nodes)) or [text]
    return [text]


def match_node(node: str, listed: Sequence[tuple[int, str]]) -> int:
    """Convert the user's input `node` to a node id. The input is an id, a name, or a form such as `n4` or `node 4`.

    `listed` contains (id, name) for each node. Raises RequestRefused if no node or several nodes match. The error message lists
    the nodes that the user can choose from.
    """
    found = _matching_node_ids(node, listed)
    if len(found) == 1:
        return found.pop()
    if found:
        which = " or ".join(commands.node_argument(each, dict(listed)) for each in sorted(found))
        raise RequestRefused("no-such-node", f"{len(found)} nodes have the id or name {node!r}: specify {which}")
    near = did_you_mean(node, [name for _, name in listed])
    there = vm_text.join_words([name or f"node {each}" for each, name in sorted(listed)]) or "none"
    raise RequestRefused("no-such-node", f"there is no node {node!r}; there are {there}{near}")


def _matching_node_ids(node: str, listed: Sequence[tuple[int, str]]) -> set[int]:
    """Return the ids of the nodes that match the input. The form `n4` is tried only if the input matches no name and no id."""
    found = {each for each, name in listed if node == name or (_is_whole_number(node) and int(node) == each)}
    if not found and (number := NUMBERED.fullmatch(node)):
        found = {each for each, _ in listed if each == int(number[1])}
    return found


def _is_whole_number(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= DIGITS_MOST


def fetch_node_names(config: str | None) -> dict[int, str]:
    """Return the display names of the nodes, by id."""
    with open_reader(config) as daemon:
        return vm_text.node_names(daemon.status()["nodes"])


# -- VMs


def fetch_vms(daemon: Client, **which: Any) -> Vms:
    """Return the daemon's answer to `vms`, with all pages combined. Raises ClientError, RequestRefused."""
    answer: Vms = daemon.request("vms", which)
    while answer["more"] is not None:
        page: Vms = daemon.request("vms", {**which, "after": answer["more"]})
        answer["vms"] += page["vms"]
        answer["more"] = page["more"]
    return answer


def fetch_vm_summary(daemon: Client) -> Vms:
    """Return the daemon's answer to `vms` with the nodes and the numbers of VMs, but without the VMs."""
    return fetch_vms(daemon, most=0)


def fetch_plan(daemon: Client, **which: int | list[int]) -> Forecast:
    """Return the daemon's answer to `plan`. Raises ClientError, RequestRefused."""
    answer: Forecast = daemon.request("plan", which)
    return answer


def find_vm(daemon: Client, name: str) -> Vm | None:
    """Return the daemon's record of one VM; None if the VM is not managed."""
    found = fetch_vms(daemon, names=[name])["vms"]
    return found[0] if found else None


def require_vm(config: str | None, name: str, action: str = "") -> Vm:
    """Return the daemon's record of a managed VM. Raises RequestRefused if it is not managed, ConfigError, ClientError.

    `action`: the typed subcommand of `vm`. Only libvirt can do that for a VM that the cluster does not manage.
    """
    with open_reader(config) as daemon:
        found = find_vm(daemon, name)
        if found is not None:
            return found
        known = fetch_vms(daemon)
        others = unprotected_text.fetch_rows(daemon.request)
    names = vm_text.node_names(known["nodes"])
    if row := next((each for each in others["vms"] if each["name"] == name), None):
        raise RequestRefused("unmanaged" if row["why"] else "unknown-vm", _describe_unprotected_vm(row, names, action))
    near = did_you_mean(name, [each["name"] for each in (*known["vms"], *others["vms"])])
    doubt = "".join(f"; {line}" for line in unprotected_text.missing_vm_lines(others, names))
    hint = near or "; see `corolistener vm list`"
    raise RequestRefused("unknown-vm", f"no VM is named {name!r}{doubt}{hint}")


def _describe_unprotected_vm(row: UnprotectedRow, names: dict[int, str], action: str) -> str:
    """Return all that is known about the VM, and what takes the place of `action`."""
    name = row["name"]
    host = vm_text.node_name(names, row["node"])
    is_active = unprotected_text.is_active(row)
    parts = [f"{name} is {unprotected_text.state_word(row)} on {host}, and {unprotected_text.describe_protection(row)}"]
    parts.append(unprotected_text.describe_fate(row, names))
    if action in VIRSH_VERBS and is_active:
        parts.append(f"use `{commands.virsh_command(VIRSH_VERBS[action], name)}` on {host}")
    elif row["down"]:
        parts.append(unprotected_text.describe_remedy(row, names))
    elif action in ("start", "restart") and row["why"] and not is_active:
        parts.append(f"`{commands.virsh_command('start', name)}` on {host} starts it")
    elif row["why"] or not is_active:
        parts.append(unmanaged.advice_for_unmanaged_vm(name, row["why"], host))
    return "; ".join(filter(None, parts))
