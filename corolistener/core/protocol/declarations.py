"""The types with which a request declares its wire form and its control verbs (core/protocol/requests)."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class WireForm:
    """The number of a request in ring messages, and its field names in the notation of wire/codec. Neither ever changes."""

    number: int
    names: str


@dataclass(frozen=True, slots=True)
class ControlVerb:
    """A verb of the admin socket that makes a request about one VM.

    - `options`: the fields that a client may set. The argument `vm` sets the field `name`.
    - `summary`: completes "asked to" in the history.
    - `description`: the verb's paragraph in corolistener-json(7).
    - `adjust`: returns the request to send in place of the one that the arguments describe. It may raise RequestRefused.
    """

    name: str
    options: tuple[str, ...]
    summary: str
    description: str
    adjust: Callable[[Any], Any] = lambda request: request
