"""The registry of the verbs of the control sockets. A verb is one method:

    @verb("journal-dump")
    async def _handle_journal_dump(self, request: Request, secrets: bool = False) -> Dumped:
        '''Save the journal. Arguments: `secrets`, ...'''

The parameters after `request` are the verb's arguments, so their names belong to the protocol. They become the fields of a
Struct, and a request that does not fit their types gets `bad-request`.

The method returns the answer (corolistener.answers) or raises RequestRefused. It is cancelled if the client disconnects. Its
object must be passed to `Sessions.register_verbs`. The control server checks the permission and the size of the arguments, and
writes the audit line. The first paragraph of the docstring and the return type describe the verb in corolistener-json(7).
"""

import functools
import inspect
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple

import msgspec

from corolistener.wire.control.fields import parse_args
from corolistener.wire.control.frames import ADMIN

Method = Callable[..., Awaitable[Mapping[str, object] | None]]


class Verb(NamedTuple):
    """A verb, with the arguments of `verb`."""

    method: Method
    socket: str
    exclusive: bool
    audited: bool
    cached: bool


VERBS: dict[str, Verb] = {}
"""The verbs by name. Complete once daemon/main is imported."""


def verb(
    name: str, socket: str = ADMIN, *, exclusive: bool = False, polled: bool = False, cached: bool = False
) -> Callable[[Method], Method]:
    """Register a method as the handler of a verb. A method that returns None gives the answer `{}`.

    - `socket`: ADMIN if only root may ask. Each such request is logged. CLIENT if every client may ask.
    - `exclusive`: the admin socket refuses this CLIENT verb. Verbs for events and messages need this, because that socket
      allows only a few connections and does not limit their share of the event loop.
    - `polled`: this ADMIN verb is not logged, because a program repeats it every few seconds.
    - `cached`: unprivileged clients share the answer for a moment (daemon/control/budgets).
    """

    def register(method: Method) -> Method:
        assert name not in VERBS, f"{name} has two handlers"
        handler = _with_arguments(method)
        VERBS[name] = Verb(handler, socket, exclusive, socket == ADMIN and not polled, cached)
        return handler

    return register


def _with_arguments(method: Method) -> Method:
    """Return a method that takes only the request, and passes its converted arguments to `method`."""
    _, _, *parameters = inspect.signature(method).parameters.values()
    fields = [
        (each.name, each.annotation, msgspec.NODEFAULT if each.default is each.empty else each.default) for each in parameters
    ]
    kind = msgspec.defstruct("Arguments", fields)

    @functools.wraps(method)
    async def handle(owner: object, request: Any) -> Mapping[str, object] | None:
        return await method(owner, request, *msgspec.structs.astuple(parse_args(request.args, kind)))

    return handle
