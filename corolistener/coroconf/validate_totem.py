"""Finds problems in the totem section: version, transport, links, encryption, timers."""

from collections.abc import Iterator

from corolistener.coroconf.facts import TOKEN_COEFFICIENT_MS, TOKEN_MS
from corolistener.coroconf.problems import Problem, error, info, line_of, number, warning
from corolistener.coroconf.tree import Document
from corolistener.coroconf.validate_links import link_problems, ping_timeouts

TRANSPORTS = ("knet", "udp", "udpu")
LINK_MODES = ("active", "passive", "rr")
LEAST_MS = 30
"""corosync's lower limit for most of its timeouts."""
LEAST = {
    **dict.fromkeys(("token_retransmit", "join", "consensus", "merge", "downcheck", "max_network_delay"), LEAST_MS),
    "hold": 14,
}
CRYPTO = ("crypto_cipher", "crypto_hash")
RETRANSMITS = 4
"""corosync's default for token_retransmits_before_loss_const."""
KNET_STEADY_MS = 1000
"""The shortest token timeout that is stable with knet's default ping timers. In tests with shorter timeouts, the membership
changed dozens of times a minute."""
KNET_TICK_MS = 200
"""knet sends pings and checks their timeout only at this interval, whatever knet_ping_interval is."""
PING_STEADY_MS = 500
"""With a shorter knet_ping_timeout, one lost ping can take the link down."""


def totem_problems(document: Document) -> list[Problem]:
    """Return the problems found in the totem section and its interface subsections."""
    transport = document.get("totem.transport") or "knet"
    found = [
        *_version_and_name_problems(document),
        *_transport_problems(document, transport),
        *_crypto_problems(document, transport),
    ]
    return [*found, *_timer_problems(document, transport), *link_problems(document, transport)]


def _version_and_name_problems(document: Document) -> Iterator[Problem]:
    version = document.entry("totem.version")
    if version is None:
        yield error(line_of(document, "totem.version"), "totem-version", "totem.version is missing: it must be 2")
    elif number(document, "totem.version", -1) != 2:
        yield error(version.line, "totem-version", "totem.version must be 2")
    if number(document, "totem.config_version") == 0:
        why = "without config_version a node with an outdated file cannot be detected"
        yield warning(line_of(document, "totem.config_version"), "config-version", why)
    if not document.get("totem.cluster_name"):
        why = "without cluster_name the file of any other unnamed cluster would be accepted"
        yield warning(line_of(document, "totem.cluster_name"), "cluster-name", why)
    if document.entry("totem.nodeid") is not None:
        yield warning(line_of(document, "totem.nodeid"), "totem-nodeid", "ignored: the nodeid comes from the nodelist")


def _transport_problems(document: Document, transport: str) -> Iterator[Problem]:
    line = line_of(document, "totem.transport")
    if transport not in TRANSPORTS:
        yield error(line, "transport", f"transport must be one of {', '.join(TRANSPORTS)}")
    elif transport != "knet":
        yield info(line, "transport", f"{transport} has one link and no encryption; knet is corosync 3's default transport")
    mode = document.get("totem.link_mode")
    if mode is not None and mode not in LINK_MODES:
        yield error(line_of(document, "totem.link_mode"), "link-mode", f"link_mode must be one of {', '.join(LINK_MODES)}")


def crypto(document: Document) -> tuple[str, str]:
    """Return the ring's (cipher, hash). Each is "none" if it is disabled.

    As in corosync, secauth sets the default for both, and crypto_cipher and crypto_hash override that default.
    """
    on = document.get("totem.secauth") == "on"
    cipher = document.get("totem.crypto_cipher") or ("aes256" if on else "none")
    return cipher, document.get("totem.crypto_hash") or ("sha256" if on else "none")


def _crypto_problems(document: Document, transport: str) -> Iterator[Problem]:
    cipher, digest = crypto(document)
    if cipher != "none" and digest == "none":
        yield error(line_of(document, "totem.crypto_cipher"), "crypto", "crypto_cipher needs a crypto_hash")
    elif (cipher, digest) == ("none", "none"):
        yield info(line_of(document, "totem.crypto_cipher"), "crypto", "nothing is encrypted or authenticated")
    elif transport in ("udp", "udpu"):
        yield error(line_of(document, "totem.transport"), "crypto", "only knet encrypts and authenticates")
    yield from _secauth_problems(document)


def _secauth_problems(document: Document) -> Iterator[Problem]:
    """Report the effect of the legacy setting secauth. corosync silently treats every value except "on" as "off"."""
    entry = document.entry("totem.secauth")
    if entry is None:
        return
    words = {"crypto_cipher": "aes256", "crypto_hash": "sha256"} if entry.value == "on" else dict.fromkeys(CRYPTO, "none")
    meant = " and ".join(f"{key}: {value}" for key, value in words.items() if not document.get(f"totem.{key}"))
    if not meant:
        yield info(entry.line, "secauth", "overridden by crypto_cipher and crypto_hash: remove this line")
    elif entry.value in ("on", "off"):
        yield info(entry.line, "secauth", f"secauth: {entry.value} is the old way to write {meant}")
    else:
        yield warning(entry.line, "secauth", f"corosync treats {entry.value!r} as off, which means {meant}: write on, or off")


def _timer_problems(document: Document, transport: str) -> Iterator[Problem]:
    nodes = len(document.sections("nodelist.node"))
    coefficient = number(document, "totem.token_coefficient", TOKEN_COEFFICIENT_MS)
    token = (number(document, "totem.token") or TOKEN_MS) + max(0, nodes - 2) * coefficient
    retransmits = number(document, "totem.token_retransmits_before_loss_const") or RETRANSMITS
    consensus = number(document, "totem.consensus") or token * 6 // 5
    line = line_of(document, "totem.token")
    if token < LEAST_MS or (not number(document, "totem.token_retransmit") and token / (retransmits + 0.2) < LEAST_MS):
        yield error(line, "token", f"a token of {token} ms is too short for {retransmits} retransmits of {LEAST_MS} ms")
    elif transport == "knet":
        yield from _knet_ping_problems(document, token, consensus)
    if nodes > 2 and consensus < token:
        why = f"with a consensus of {consensus} ms, below the token's {token} ms, a ring may form without a healthy node"
        yield warning(line_of(document, "totem.consensus"), "timeout", f"{why}: remove consensus to get 1.2 tokens")
    join = number(document, "totem.join")
    if consensus < join:
        why = f"join of {join} ms is longer than the consensus of {consensus} ms"
        yield error(line_of(document, "totem.join"), "join", why)
    for key, least in LEAST.items():
        if 0 < number(document, f"totem.{key}") < least:
            yield error(line_of(document, f"totem.{key}"), "timeout", f"{key} may not be less than {least} ms")
    if number(document, "totem.token_warning") > 100:
        yield error(line_of(document, "totem.token_warning"), "timeout", "token_warning is a percentage: 0 to 100")


def _knet_ping_problems(document: Document, token: int, consensus: int) -> Iterator[Problem]:
    """Warn if knet gives up a link that works, or gives up a dead link too late for another link to save the node."""
    line = line_of(document, "totem.token")
    timeouts = ping_timeouts(document, token)
    hasty = [str(link) for link, timeout in timeouts.items() if timeout < PING_STEADY_MS]
    if token < KNET_STEADY_MS and hasty:
        why = f"a token of {token} ms is unstable with knet's default ping timers: set knet_ping_timeout to 1000 and"
        yield warning(line, "token", f"{why} knet_ping_interval to 200 in totem.interface, for link {', '.join(hasty)}")
    switch = max(timeouts.values()) + KNET_TICK_MS
    if len(timeouts) > 1 and document.get("totem.link_mode") in (None, "passive") and switch >= token + consensus:
        why = f"knet needs up to {switch} ms to switch to another link, but a node is lost after {token + consensus} ms"
        yield warning(line, "link-mode", f"{why}: set link_mode to active")
