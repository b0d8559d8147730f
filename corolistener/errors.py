"""All errors that this package raises on purpose, with their causes and consequences.

CorolistenerError
|-- ConfigError         a mistake in a file of the administrator: shown verbatim, exit status 78
|   `-- MissingError    a file, directory or address that may appear later during boot: a starting daemon waits for it
|-- CorosyncError       never raised, and kept for programs that catch it: the bindings raise corosync.errors.CsError
|-- PeerError           an invalid message from another node: counted, never fatal
|-- EffectError         an action on the system failed: caught in the action's lane, and reported as a failed Finished event
|-- RequestRefused      a request of an operator is refused: the code is stable, the text may change
`-- InvariantViolation  a bug in corolistener: the journal is saved, and no more decisions are made

Any other exception is a bug.
"""


class CorolistenerError(Exception):
    """The base class of all errors that this package raises on purpose. str() gives a one-line message for the operator."""


class ConfigError(CorolistenerError):
    """A file that the administrator provides is unusable. `line` is 1-based, or 0 if the problem is not in a single line."""

    def __init__(self, path: str, line: int, why: str, text: str = "") -> None:
        self.path = path
        self.line = line
        self.why = why
        self.text = text
        where = f"{path}:{line}" if line else path
        super().__init__(f"{where}: {why}" + (f": {text.strip()!r}" if text.strip() else ""))


class MissingError(ConfigError):
    """A required file, directory or address does not exist yet, but may appear later without any configuration change."""


class CorosyncError(CorolistenerError):
    """corosync cannot be used at all. For programs only: this package does not raise it."""

    def __init__(self, call: str, status: str) -> None:
        self.call = call
        self.status = status
        super().__init__(f"corosync: {call}: {status}")


class PeerError(CorolistenerError):
    """A message from the ring or the network is not valid. `node` is 0 if the sender is unknown."""

    def __init__(self, node: int, why: str) -> None:
        self.node = node
        self.why = why
        super().__init__(f"node {node}: {why}" if node else why)


class EffectError(CorolistenerError):
    """An action on the system failed: in netlink, a file or a program."""

    def __init__(self, action: str, why: str) -> None:
        self.action = action
        self.why = why
        super().__init__(f"{action}: {why}")


class RequestRefused(CorolistenerError):
    """An operator's request is refused. `code` is stable and meant for programs, e.g. `not-permitted`."""

    def __init__(self, code: str, why: str) -> None:
        self.code = code
        self.why = why
        super().__init__(why)


class InvariantViolation(CorolistenerError):
    """An invariant does not hold. `evidence` contains the details that a developer needs to start debugging."""

    def __init__(self, name: str, evidence: str) -> None:
        self.name = name
        self.evidence = evidence
        super().__init__(f"invariant {name}: {evidence}")
