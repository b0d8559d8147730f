"""Finds mistyped and misplaced names of keys and sections. corosync silently stores an unknown name and never reads it."""

import re
from collections.abc import Iterator
from difflib import SequenceMatcher
from functools import lru_cache

from corolistener.coroconf.accept import RULES
from corolistener.coroconf.problems import Problem, info, warning
from corolistener.coroconf.tree import Document, Entry, Section
from corolistener.coroconf.validate_logging import AT_THE_TOP, EVERYWHERE

ALIKE = 0.7
"""The minimum similarity (difflib ratio, 0 to 1) at which a known word is suggested for a mistyped word."""
STEM = 4
"""Two words also count as similar if the shorter word is a prefix of the longer word and has at least this many characters."""
LOGFILE = "logfile to_file tags"
WORDS = {
    "totem": "cluster_name secauth keyfile key link_mode transport clear_node_high_bit block_unlisted_ips vsftype rrp_mode"
    " cancel_token_hold_on_retransmit",
    "totem.interface": "bindnetaddr mcastaddr broadcast knet_transport ringnumber",
    "quorum": "provider auto_tie_breaker_node",
    "quorum.device": "model",
    "quorum.device.net": "host port tls algorithm tie_breaker connect_timeout force_ip_version"
    " keep_active_partition_tie_breaker",
    "quorum.device.heuristics": "mode timeout sync_timeout interval exec_",
    "nodelist": "",
    "nodelist.node": "ring0_addr ring nodeid quorum_votes name prio replication",
    "logging": f"{LOGFILE} " + " ".join(AT_THE_TOP),
    "logging.logger_subsys": f"{LOGFILE} subsys " + " ".join(EVERYWHERE),
    "logging.logging_daemon": f"{LOGFILE} name subsys " + " ".join(AT_THE_TOP),
    "uidgid": "uid gid",
    "system": "priority state_dir",
    "resources": "watchdog_device watchdog_timeout",
    **dict.fromkeys(("resources.system", "resources.process"), ""),
    **{
        f"resources.{of}.{what}": "max poll_period recovery"
        for of in ("system", "process")
        for what in ("memory_used", "load_15min")
    },
    "nozzle": "name ipaddr ipprefix macaddr",
    "ihttpd": "count port",
}
"""The known keys of each section, in addition to the keys in RULES. corosync, its quorum device or corolistener reads these
keys. `port`, `exec_` and `ring` each stand for a series of keys, such as port0, port1 ... (see SERIES)."""
KNOWN = {path: frozenset((*words.split(), *RULES.get(path, ()))) for path, words in WORDS.items()} | {
    "totem.interface.member": frozenset(("memberaddr",))
}
MAIN = ("totem", "totem.interface", "quorum", "nodelist.node", "logging")
"""The sections that are searched to find out where a misplaced key belongs."""
SERIES = re.compile(r"(port)[0-9]+|(exec_).+|(ring)[0-9]+_addr")
MEANT = {
    "nodelist.node": {
        "priority": "prio",
        "votes": "quorum_votes",
        "id": "nodeid",
        "node_id": "nodeid",
        "hostname": "name",
        **dict.fromkeys(("ip", "addr", "address", "ring_addr"), "ring0_addr"),
    },
    "totem": {"name": "cluster_name", "version_config": "config_version"},
}
"""Common mistakes in key names, and the correct names, by section. The search for similar words would not find these names."""


def word_problems(document: Document) -> Iterator[Problem]:
    """Report unknown keys and sections, and suggest the name that was probably meant."""
    yield from _subsection_word_problems(document.root, "")
    for entry in document.root.entries:
        yield from _unknown_key_problems(entry, "")


def _subsection_word_problems(parent: Section, path: str) -> Iterator[Problem]:
    for section in parent.subsections:
        if section.path in KNOWN:
            for entry in section.entries:
                yield from _unknown_key_problems(entry, section.path)
            yield from _subsection_word_problems(section, section.path)
            continue
        meant = _most_similar_word(section.name, _known_subsection_names(path))
        where = f" in {path}" if path else ""
        why = f"corosync does not know the section {section.name!r}{where}"
        if meant:
            yield warning(section.line, "mistyped-section", f"{why}: did you mean {meant!r}?")
        else:
            yield info(section.line, "unknown-section", why)


@lru_cache
def _known_subsection_names(path: str) -> frozenset[str]:
    """Return the names of the known sections directly inside the section `path`."""
    parts = ((known.rpartition(".")[0], known.rpartition(".")[2]) for known in KNOWN)
    return frozenset(name for outer, name in parts if outer == path)


def _unknown_key_problems(entry: Entry, path: str) -> Iterator[Problem]:
    section, _, key = entry.path.rpartition(".")
    if section != path and section in KNOWN and key in KNOWN[section]:
        return  # a known key with a dotted path outside its section is reported by `misplaced`
    level, why = _classify_key(key if section in KNOWN else entry.key, section if section in KNOWN else path)
    if why:
        yield (warning if level else info)(entry.line, "mistyped-key" if level else "unknown-key", why)


@lru_cache(maxsize=4096)
def _classify_key(key: str, path: str) -> tuple[bool, str]:
    """Check a key in the section `path`, and return (mistake, message).

    `mistake` is True if the key is probably mistyped or misplaced. `message` is "" if the key is valid.
    """
    series = SERIES.fullmatch(key)
    known = KNOWN.get(path, frozenset())
    if key in known or (series is not None and series[series.lastindex or 0] in known):
        return False, ""
    where = f"in {path}" if path else "outside a section"
    elsewhere = [other for other in MAIN if key in KNOWN[other]]
    meant = MEANT.get(path, {}).get(key.lower()) or next((word for word in known if word == key.lower()), "")
    if not meant and elsewhere:
        return True, f"unknown key {key!r} {where}: it belongs in {' or '.join(elsewhere)}"
    meant = meant or _most_similar_word(key, known)
    if meant:
        return True, f"unknown key {key!r} {where}: did you mean {meant!r}?"
    return False, f"neither corosync nor corolistener reads {key!r} {where}"


def _most_similar_word(word: str, known: frozenset[str]) -> str:
    """Return the most similar known word, or "" if no known word is similar."""
    wanted = word.lower().replace("-", "_")
    likeness = {each: SequenceMatcher(None, each, wanted).ratio() for each in sorted(known)}
    for each in likeness:
        if min(len(each), len(wanted)) >= STEM and (each.startswith(wanted) or wanted.startswith(each)):
            likeness[each] += ALIKE
    best = max(likeness, key=lambda each: likeness[each], default="")
    return best if likeness.get(best, 0) >= ALIKE else ""
