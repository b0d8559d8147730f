"""What a rule is, and the registry of all rules."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from corolistener.answers.diagnosis import Answers
from corolistener.core.protocol import commands
from corolistener.text import vm_text

ERROR, WARNING, NOTE = LEVELS = "error", "warning", "note"
"""An error: something does not work, or no VM is protected. A warning: the next failure may cost more. A note: no fault."""


class Names:
    """The names of the nodes. Calling it returns the name of one node."""

    def __init__(self, answers: Answers) -> None:
        self.by_id = vm_text.node_names([*(answers["vms"]["nodes"] if "vms" in answers else ()), *answers["nodes"]])

    def __call__(self, node: int | None) -> str:
        return vm_text.node_name(self.by_id, node)

    def join(self, nodes: Iterable[int]) -> str:
        """Return `n1, n2 and n3`."""
        return vm_text.join_words([self(node) for node in nodes])

    def as_argument(self, node: int) -> str:
        """Return the node as an argument of a command."""
        return commands.node_argument(node, self.by_id)


class Fault(NamedTuple):
    """What a rule finds. The part of `text` before its first colon is the headline. The default `subject` is the node.

    `kind` and `hosts` serve to find its cause: which of the rule's cases it is, and the nodes on which its VMs depend.
    """

    text: str
    remedy: str
    node: int | None = None
    subject: str = ""
    kind: str = ""
    hosts: tuple[int, ...] = ()


Look = Callable[[Answers, Names], Iterable[Fault]]


class Rule(NamedTuple):
    """`local`: True if the rule is about the node that answers, so that its result is current without a quorum too.

    `meaning` and `remedy` are the rule's row in docs/reference/problems.md, in Markdown. A link has its path in the checkout.
    """

    level: str
    look: Look
    local: bool
    meaning: str
    remedy: str


RULES: dict[str, Rule] = {}
"""The rules by their codes. Within a level, JSON and `check` list the problems in this order."""


def rule(code: str, level: str, *, meaning: str, remedy: str, local: bool = False) -> Callable[[Look], Look]:
    """Register a rule. A code is never renamed or removed."""

    def register(look: Look) -> Look:
        RULES[code] = Rule(level, look, local, meaning, remedy)
        return look

    return register
