"""Guesses what a user has meant by an unknown verb or option."""

import difflib
from collections.abc import Iterable

OTHER_WORDS = {
    "": {
        "corolistener vm list": ("list", "ls", "vms"),
        "corolistener vm show NAME": ("show",),
        "corolistener vm start NAME": ("start",),
        "corolistener vm stop NAME": ("stop", "shutdown"),
        "corolistener vm restart NAME": ("restart",),
        "corolistener vm migrate NAME": ("migrate", "move"),
        "corolistener vm relocate NAME": ("relocate",),
        "corolistener drain NODE": ("standby", "evacuate"),
        "corolistener maintenance NODE on": ("cordon",),
        "corolistener maintenance NODE off": ("undrain", "uncordon", "unstandby"),
        "corolistener events": ("log", "logs", "history"),
        "corolistener --help": ("help",),
    },
    "vm": {
        "corolistener vm list": ("ls",),
        "corolistener vm show NAME": ("status", "info"),
        "corolistener vm start NAME": ("resume", "boot"),
        "corolistener vm stop NAME": ("shutdown", "off"),
        "corolistener vm restart NAME": ("reboot",),
        "corolistener vm migrate NAME": ("move",),
        "virsh console NAME": ("console",),
        "virsh edit NAME": ("edit",),
        "virsh suspend NAME": ("suspend", "pause"),
        "virt-install": ("create", "add"),
    },
    "mirror": {
        "corolistener mirror list": ("ls", "status", "show"),
        "corolistener mirror create MIRROR SIZE": ("add",),
        "corolistener mirror grow MIRROR SIZE": ("resize", "extend"),
        "corolistener mirror verify MIRROR": ("scrub", "check"),
        "corolistener mirror repair MIRROR": ("online",),
    },
}
"""By command: the verbs that users know from other programs, under the command that does their work here.

It leaves out the words that destroy something. The user must choose those.
"""
TARGET_OPTIONS = ("--to", "--on", "--node")
"""Each verb has at most one of these, and users mix them up."""
TYPO = 0.8
"""How similar a typo is to its word. At 0.76, `remove` would be a typo of `recover`."""


def suggest_verb(command: str, word: str, known: Iterable[str]) -> str:
    """Return "; did you mean ...?" for an unknown verb after `command`, or "" if there is no good guess."""
    for meant, words in OTHER_WORDS.get(command, {}).items():
        if word in words:
            return f"; did you mean `{meant}`?"
    return suggest_spelling(word, known)


def suggest_option(word: str, known: Iterable[str]) -> str:
    """Return "; did you mean ...?" for an unknown option, or "" if there is no good guess."""
    option = word.partition("=")[0]
    options = list(known)
    targets = [each for each in options if each in TARGET_OPTIONS]
    if option in TARGET_OPTIONS and targets:
        return f"; did you mean {targets[0]!r}?"
    return suggest_spelling(option, options)


def suggest_spelling(word: str, known: Iterable[str]) -> str:
    """Return "; did you mean ...?" if `word` is a typo of a known word, else "".

    A typo begins with the same letter. Otherwise `stop` would be one of `top`, and `undrain` one of `drain`.
    """
    typed = word.lstrip("-").lower()
    candidates = {each.lstrip("-"): each for each in known if each.lstrip("-")[:1] == typed[:1]}
    slips = [each for each in candidates if _is_slip(typed, each)]
    near = difflib.get_close_matches(typed, list(candidates), 1, TYPO) or slips
    return f"; did you mean {candidates[near[0]]!r}?" if near else ""


def _is_slip(typed: str, word: str) -> bool:
    """Return whether letters are swapped, or one is wrong. In a short word, that is below TYPO."""
    if len(typed) != len(word):
        return False
    return sorted(typed) == sorted(word) or sum(one != other for one, other in zip(typed, word, strict=True)) == 1
