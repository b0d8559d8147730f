"""Finds values that the parser of corosync 3.1.7 rejects. A file with such a value is well formed, but corosync does not start.

corosync determines the type of a key from the key's name and section (exec/coroparse.c). Each standard section has its own
rules. A nested section without rules of its own inherits the rules of its parent. If a key is written as a dotted path outside
its section, corosync stores any value as text, and the key has no effect: see `misplaced`.

Some invalid values even crash corosync: if config_version is not a number, corosync 3.1.7 fails an assertion and aborts, even
during a reload. Such a file must never be distributed.

This module does not check that the user in `uidgid.uid` and the group in `uidgid.gid` exist, because that depends on the
machine.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from corolistener.coroconf.lines import remark
from corolistener.coroconf.tree import KEY_CHARACTERS, Document, Entry, Section, encoded

Check = Callable[[str], str]
"""A function that validates a value. It returns "" for a valid value, else a description of what was expected."""

WHOLE = re.compile(r"[ \t\n\v\f\r]*([+-]?[0-9]+)", re.ASCII)
"""Matches a number as strtoll and strtoull read it. Nothing may follow it."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """A value that prevents corosync from starting. `line` is the same line number as in corosync's own error message."""

    line: int
    why: str


def number(least: int, most: int) -> Check:
    """Return a check that accepts an integer from `least` to `most`, as strtoll reads it."""

    def check_range(value: str) -> str:
        match = WHOLE.fullmatch(value)
        return "" if match and least <= int(match[1]) <= most else f"a number from {least} to {most}"

    return check_range


def unsigned64(value: str) -> str:
    """Accept the same numbers as strtoull, which also allows a minus sign."""
    match = WHOLE.fullmatch(value)
    return "" if match and abs(int(match[1])) < 2**64 else "a number from 0 to 18446744073709551615"


def one_of(*words: str) -> Check:
    """Return a check that accepts exactly these words. The check is case-sensitive."""
    return lambda value: "" if value in words else "one of " + ", ".join(words)


U8 = number(0, 2**8 - 1)
U16 = number(0, 2**16 - 1)
U32 = number(0, 2**32 - 1)
I32 = number(-(2**31), 2**31 - 1)
YES_NO = one_of("yes", "no")


def _same_check_for_keys(check: Check, names: str) -> dict[str, Check]:
    return dict.fromkeys(names.split(), check)


RULES: dict[str, dict[str, Check]] = {
    "totem": {
        **_same_check_for_keys(
            U32,
            "version nodeid threads token token_coefficient token_retransmit token_retransmits_before_loss_const"
            " token_warning hold join send_join consensus merge downcheck fail_recv_const seqno_unchanged_const"
            " rrp_token_expired_timeout rrp_problem_count_timeout rrp_problem_count_threshold window_size netmtu"
            " rrp_problem_count_mcast_threshold rrp_autorecovery_check_timeout heartbeat_failures_allowed"
            " max_messages max_network_delay miss_count_const knet_pmtud_interval knet_mtu knet_compression_threshold",
        ),
        "knet_compression_level": I32,
        "config_version": unsigned64,
        "ip_version": one_of("ipv4", "ipv6", "ipv6-4", "ipv4-6"),
        "crypto_model": one_of("nss", "openssl"),
        "crypto_cipher": one_of("none", "aes256", "aes192", "aes128"),
        "crypto_hash": one_of("none", "md5", "sha1", "sha256", "sha384", "sha512"),
        "knet_compression_model": one_of("zlib", "lz4", "lz4hc", "lzo2", "lzma", "bzip2", "zstd"),
    },
    "totem.interface": {
        **_same_check_for_keys(U8, "linknumber ttl knet_link_priority"),
        **_same_check_for_keys(U16, "mcastport"),
        **_same_check_for_keys(U32, "knet_ping_interval knet_ping_timeout knet_ping_precision knet_pong_count"),
    },
    "totem.interface.member": {},
    "quorum": {
        **_same_check_for_keys(U32, "expected_votes votes last_man_standing_window leaving_timeout"),
        **_same_check_for_keys(
            U8, "two_node expected_votes_tracking allow_downscale wait_for_all auto_tie_breaker last_man_standing"
        ),
    },
    "quorum.device": {**_same_check_for_keys(U32, "timeout sync_timeout votes"), "master_wins": U8},
    "nodelist": {},
    "nodelist.node": {},
    "uidgid": {},
    "system": {
        "qb_ipc_type": one_of("native", "shm", "socket"),
        "sched_rr": YES_NO,
        "move_to_root_cgroup": one_of("yes", "no", "auto"),
        "allow_knet_handle_fallback": YES_NO,
    },
    "logging.logger_subsys": {},
    "logging.logging_daemon": {},
    "resources": {},
    "resources.system": {},
    "resources.system.memory_used": {},
    "resources.process": {},
    "resources.process.memory_used": {},
}
"""Maps each corosync.conf section that has validation rules to the validators for its keys."""

ANYWHERE_INSIDE: dict[str, dict[str, Check]] = {
    "nodelist.node": _same_check_for_keys(U32, "nodeid quorum_votes"),
    "resources": {"watchdog_timeout": U32},
    **{name: {"poll_period": unsigned64} for name in RULES if name.startswith("resources.")},
}
"""For each section, the keys that corosync recognizes by their name, regardless of the full path. These keys are therefore also
checked in nested sections that have no rules of their own."""

ONLY = {"uidgid": ("uid", "gid"), "totem.interface.member": ("memberaddr",)}
"""The sections that reject unknown keys, each with the keys that it allows."""

NAMED_BY = {"logging.logger_subsys": "subsys", "logging.logging_daemon": "name"}
"""Maps each section that needs a name to the key that provides the name. corosync stores the section under that name. A
subsection inside such a section causes a double free in corosync."""


def refusals(document: Document) -> list[Refusal]:
    """Return the values that corosync's parser would reject, in parsing order."""
    return list(_content_refusals(document.root, ""))


def misplaced(document: Document) -> list[Entry]:
    """Return the entries that set a known key by its dotted path from outside the key's section. corosync
    ignores such entries."""
    return [
        entry
        for section, rules in _sections_with_rule_sets(document.root, "")
        for entry in section.entries
        if _is_outside_its_section(entry, rules)
    ]


def _is_outside_its_section(entry: Entry, rules: str) -> bool:
    section, _, key = entry.path.rpartition(".")
    return section != rules and key in {**RULES.get(section, {}), **ANYWHERE_INSIDE.get(section, {})}


def _sections_with_rule_sets(section: Section, rules: str) -> Iterator[tuple[Section, str]]:
    """Yield each section with the name of its rule set. A section may inherit the rule set of a parent section."""
    yield section, rules
    for inner in section.subsections:
        yield from _sections_with_rule_sets(inner, inner.path if inner.path in RULES else rules)


def _content_refusals(section: Section, rules: str) -> Iterator[Refusal]:
    for item in section.items:
        if isinstance(item, Entry):
            yield from _entry_refusals(item, rules)
        else:
            yield from _subsection_refusals(item, rules)
    if section.path in NAMED_BY:
        yield from _section_name_refusals(section)


def _subsection_refusals(section: Section, outer: str) -> Iterator[Refusal]:
    rules = section.path if section.path in RULES else outer
    if rules in NAMED_BY and section.path != rules:
        yield Refusal(section.line, f"corosync does not survive a section inside {rules}")
    yield from _content_refusals(section, rules)


def _entry_refusals(entry: Entry, rules: str) -> Iterator[Refusal]:
    if rules in ONLY and entry.key not in ONLY[rules]:
        yield Refusal(entry.line, f"only {' and '.join(ONLY[rules])} are allowed in {rules}")
    section, _, key = entry.path.rpartition(".")
    check = RULES[rules].get(key) if section == rules and rules else None
    check = ANYWHERE_INSIDE.get(rules, {}).get(entry.key, check)
    expected = check(entry.value) if check else ""
    if expected:
        yield Refusal(entry.line, f"{entry.path} must be {expected}{remark(encoded(entry.value))}")


def _section_name_refusals(section: Section) -> Iterator[Refusal]:
    wanted = NAMED_BY[section.path]
    if section.get(wanted) is None:
        yield Refusal(section.end, f"{section.path} without {wanted}")
    for key in ("subsys", "name"):
        value = section.get(key)
        if value is not None and not KEY_CHARACTERS.issuperset(encoded(value)) and (key == wanted or key == "subsys"):
            yield Refusal(section.end, f"{section.path}: {key} may contain only letters, digits and . _ - / :")
