"""Judges whether the host's firewall drops the packets that a bridge forwards. Only reads the rules. Blocks.

With br_netfilter, which Docker loads, bridged packets pass the forward chains of iptables and nftables. We follow the first
packet of an IPv4 connection through them, with unknown addresses and ports. A rule that depends on anything unknown may or may
not match. IPv6, and filters of the bridge itself (ebtables), are not judged.
"""

import contextlib
import json
import shlex
import shutil
import subprocess
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from enum import Enum, auto
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, NamedTuple

from corolistener.host.programs import ENVIRONMENT

NET = Path("/sys/class/net")
CALLS_IPTABLES = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
LEGACY_TABLES = Path("/proc/net/ip_tables_names")
LIMIT_S = 5.0
DEPTH_MOST = 16
HARMLESS_TARGETS = ("", "LOG", "NFLOG", "MARK", "CONNMARK", "TCPMSS", "AUDIT")
HARMLESS_STATEMENTS = {"counter", "log", "mangle"}


class Action(Enum):
    ACCEPT = auto()
    DROP = auto()
    RETURN = auto()
    JUMP = auto()
    GOTO = auto()


class Rule(NamedTuple):
    """A rule that the packet can match. `is_certain`: every such packet matches it. `chain`: the target of a jump."""

    action: Action
    is_certain: bool
    chain: str = ""


class Block(NamedTuple):
    """The firewall drops a bridge's packets. `command` lets them pass. Unless `is_certain`, a rule may accept them."""

    command: str
    is_certain: bool


UNKNOWN_ACTION = Rule(Action.ACCEPT, is_certain=False)
Chains = dict[str, list[Rule]]


@dataclass(slots=True)
class RuleSets:
    """`iptables`: the saved table `filter`, by the program that changes it. `nftables`: the objects of `nft --json`."""

    iptables: dict[str, str] = field(default_factory=dict)
    nftables: list[dict[str, Any]] = field(default_factory=list)


def find_blocks(devices: Collection[str]) -> dict[str, Block]:
    """Return those of these devices that are blocked bridges. Without br_netfilter, no program is run."""
    bridges = [each for each in devices if _passes_forward_chains(each)]
    if not bridges:
        return {}
    rules = read_rule_sets()
    found = {}
    for bridge in bridges:
        try:
            block = judge_bridge(rules, bridge)
        except (LookupError, TypeError, AttributeError):  # an unknown format must not cost the node its capacity
            continue
        if block is None:
            continue
        if _is_on(NET / bridge / "bridge/vlan_filtering"):
            block = block._replace(is_certain=False)  # tagged frames bypass the chains
        found[bridge] = block
    return found


def _passes_forward_chains(device: str) -> bool:
    own = NET / device / "bridge/nf_call_iptables"
    return CALLS_IPTABLES.exists() and own.exists() and (_is_on(CALLS_IPTABLES) or _is_on(own))


def _is_on(switch: Path) -> bool:
    try:
        return switch.read_text().strip() == "1"
    except OSError:
        return False


def read_rule_sets() -> RuleSets:
    """Return the rules of all back ends. A back end whose program is missing or fails counts as empty."""
    found = RuleSets()
    backends = ["iptables-nft"]
    with contextlib.suppress(OSError):
        if "filter" in LEGACY_TABLES.read_text().split():  # otherwise the question would create the table
            backends.append("iptables-legacy")
    for backend in backends:
        found.iptables[_shortest_name(backend)] = _output_of(f"{backend}-save", "-t", "filter")
    with contextlib.suppress(ValueError, KeyError):
        found.nftables = json.loads(_output_of("nft", "--json", "--terse", "list", "ruleset"))["nftables"]
    return found


def _shortest_name(backend: str) -> str:
    usual = shutil.which("iptables", path=ENVIRONMENT["PATH"])
    exact = shutil.which(backend, path=ENVIRONMENT["PATH"])
    return "iptables" if usual and exact and Path(usual).samefile(exact) else backend


def _output_of(*words: str) -> str:
    try:
        return subprocess.run(
            words, capture_output=True, text=True, errors="replace", env=ENVIRONMENT, timeout=LIMIT_S, check=True
        ).stdout
    except (OSError, subprocess.SubprocessError):
        return ""


def judge_bridge(rules: RuleSets, bridge: str) -> Block | None:
    """Return how the rules block a bridge, or None. Each forward chain must accept, so each may need a command."""
    blocks = [*_iptables_blocks(rules, bridge), *_nftables_blocks(rules, bridge)]
    named = [each for each in blocks if each.is_certain] or blocks
    if not named:
        return None
    return Block("; ".join(dict.fromkeys(each.command for each in named)), named[0].is_certain)


def _follow_packet(chains: Chains, name: str, depth: int = 0) -> tuple[Action, bool]:
    """Return the fate of a packet that matches no uncertain rule, and whether an uncertain rule could save another packet."""
    if depth > DEPTH_MOST:
        return Action.RETURN, True
    may_accept = False
    may_return = False
    for rule in chains.get(name, ()):
        action = rule.action
        if action in (Action.JUMP, Action.GOTO):
            action, may_accept_there = _follow_packet(chains, rule.chain, depth + 1)
            may_accept |= may_accept_there
            if action is Action.RETURN and rule.action is Action.JUMP:
                continue
        if rule.is_certain:
            return action, may_accept or (may_return and action is Action.DROP)
        may_accept |= action is Action.ACCEPT
        may_return |= action is Action.RETURN
    return Action.RETURN, may_accept


def _judge_chain(chains: Chains, name: str, policy: str, command: str) -> Iterator[Block]:
    action, may_accept = _follow_packet(chains, name)
    if action is Action.DROP or (action is Action.RETURN and policy.lower() == "drop"):
        yield Block(command, is_certain=not may_accept)


def _negate_if(is_negated: bool, matches: bool | None) -> bool | None:
    """Here and below, a match of None is unknown."""
    return None if matches is None else matches != is_negated


def _match_state(states: Collection[str]) -> bool | None:
    if "new" in states:
        return True
    return None if "untracked" in states else False


def _match_protocol(protocols: Collection[str]) -> bool | None:
    """A host that forwards only pings or IPsec gives no network to a guest."""
    return False if all(each in ("icmp", "igmp", "ipv6-icmp", "esp", "ah") for each in protocols) else None


# iptables


def _iptables_blocks(rules: RuleSets, bridge: str) -> Iterator[Block]:
    for program, saved in rules.iptables.items():
        chains: Chains = {}
        policy = ""
        lines = saved.splitlines()
        names = {line.split()[0].removeprefix(":") for line in lines if line.startswith(":")}
        for line in lines:
            if line.startswith(":FORWARD "):
                policy = line.split()[1]
            elif line.startswith("-A ") and (rule := _parse_iptables_rule(line, bridge, names)) is not None:
                chains.setdefault(line.split()[1], []).append(rule)
        yield from _judge_chain(chains, "FORWARD", policy, _iptables_command(program, chains, shlex.quote(bridge)))


def _iptables_command(program: str, chains: Chains, bridge: str) -> str:
    jumps = {rule.chain for rule in chains.get("FORWARD", ())}
    if "ufw-before-forward" in jumps and "ufw-before-forward" in chains:  # a disabled ufw leaves its chains empty
        return f"ufw route allow in on {bridge} out on {bridge}"
    chain = "DOCKER-USER" if "DOCKER-USER" in jumps else "FORWARD"
    return f"{program} -I {chain} -i {bridge} -o {bridge} -j ACCEPT"


def _parse_iptables_rule(line: str, bridge: str, chains: Collection[str]) -> Rule | None:
    """Return None if the rule cannot match, or lets the packet go on."""
    try:
        words = shlex.split(line)[2:]
    except ValueError:
        return UNKNOWN_ACTION
    matches = []
    target = ""
    is_goto = False
    for is_negated, option, value in _split_options(words):
        if option in ("-j", "-g"):
            target = value
            is_goto = option == "-g"
            break
        matches.append(_negate_if(is_negated, _match_iptables_option(option, value, bridge)))
    if False in matches or target in HARMLESS_TARGETS:
        return None
    is_certain = None not in matches
    if target in chains:
        return Rule(Action.GOTO if is_goto else Action.JUMP, is_certain, target)
    actions = {"ACCEPT": Action.ACCEPT, "DROP": Action.DROP, "REJECT": Action.DROP, "RETURN": Action.RETURN}
    return Rule(actions[target], is_certain) if target in actions else UNKNOWN_ACTION


def _split_options(words: list[str]) -> Iterator[tuple[bool, str, str]]:
    """Yield for each option whether it is negated, its name, and the word after it."""
    for before, word, after in zip(["", *words], words, [*words[1:], ""], strict=False):
        if word.startswith("-") and before != "--comment":
            yield before == "!", word, after


def _match_iptables_option(option: str, value: str, bridge: str) -> bool | None:
    match option:
        case "-i" | "-o":
            return bridge.startswith(value[:-1]) if value.endswith("+") else bridge == value
        case "--ctstate" | "--state":
            return _match_state(value.lower().split(","))
        case "-p":
            return _match_protocol([value])
        case "-m":
            return True if value in ("comment", "conntrack", "state", "physdev") else None
        case "--comment" | "--physdev-is-bridged":
            return True
        case _:
            return None


# nftables


def _nftables_blocks(rules: RuleSets, bridge: str) -> Iterator[Block]:
    is_saved = any(":FORWARD " in saved for saved in rules.iptables.values())
    for chain in (each["chain"] for each in rules.nftables if "chain" in each):
        if chain.get("hook") != "forward" or chain["family"] not in ("ip", "inet"):
            continue
        if is_saved and (chain["family"], chain["table"], chain["name"]) == ("ip", "filter", "FORWARD"):
            continue  # nft cannot show all matches of iptables
        chains: Chains = {}
        for entry in (each["rule"] for each in rules.nftables if "rule" in each):
            is_in_table = (entry["family"], entry["table"]) == (chain["family"], chain["table"])
            if is_in_table and (rule := _parse_nftables_rule(entry["expr"], bridge)) is not None:
                chains.setdefault(entry["chain"], []).append(rule)
        yield from _judge_chain(chains, chain["name"], chain.get("policy", ""), _nftables_command(chain, shlex.quote(bridge)))


def _nftables_command(chain: dict[str, Any], bridge: str) -> str:
    if chain["table"] == "firewalld":
        steps = (f"--permanent --add-interface={bridge}", "--permanent --add-forward", "--reload")
        return "; ".join(f"firewall-cmd {each}" for each in steps)
    return f"nft insert rule {chain['family']} {chain['table']} {chain['name']} iifname {bridge} oifname {bridge} accept"


def _parse_nftables_rule(statements: list[dict[str, Any]], bridge: str) -> Rule | None:
    """Return None if the rule cannot match, or lets the packet go on."""
    actions = {"accept": Action.ACCEPT, "drop": Action.DROP, "reject": Action.DROP, "return": Action.RETURN}
    is_certain = True
    for statement in statements:
        kind, body = next(iter(statement.items()))
        if kind in actions:
            return Rule(actions[kind], is_certain)
        if kind in ("jump", "goto"):
            return Rule(Action.JUMP if kind == "jump" else Action.GOTO, is_certain, body["target"])
        if kind == "match":
            matches = _negate_if(body["op"] == "!=", _match_nftables(body, bridge))
            if matches is False:
                return None
            is_certain &= matches is True
        elif kind == "limit":
            is_certain = False
        elif kind not in HARMLESS_STATEMENTS:
            return UNKNOWN_ACTION
    return None


def _match_nftables(condition: dict[str, Any], bridge: str) -> bool | None:
    values = condition["right"]
    if isinstance(values, dict):
        values = values.get("set")
    if isinstance(values, str):
        values = [values]
    is_literal = isinstance(values, list) and all(isinstance(each, str) and each[:1] != "@" for each in values)
    match condition["left"]:
        case {"payload": {"protocol": "ip6" | "icmpv6" | "icmp"}} if condition["op"] != "!=":
            return False
        case _ if not is_literal or condition["op"] not in ("==", "!=", "in"):
            return None
        case {"meta": {"key": "iifname" | "oifname" | "iif" | "oif"}}:
            return any(fnmatchcase(bridge, each) for each in values)
        case {"ct": {"key": "state"}}:
            return _match_state(values)
        case {"ct": {"key": "status"}} if values == ["dnat"]:
            return False
        case {"meta": {"key": "nfproto"}}:
            return "ipv4" in values
        case {"meta": {"key": "l4proto"}} | {"payload": {"protocol": "ip", "field": "protocol"}}:
            return _match_protocol(values)
        case _:
            return None
