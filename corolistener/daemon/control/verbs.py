"""The registry of the verbs of the control sockets. A verb is one method:

    @verb("journal-dump")
    async def _handle_journal_dump(self, request: Request) -> Dumped:
        '''Save the journal. Arguments: `secrets`, ...'''

The method returns the answer (corolistener.answers) or raises RequestRefused. It is cancelled if the client disconnects. Its
object must be passed to `Sessions.register_verbs`. The control server checks the permission and the size of the arguments, and
writes the audit line. The first paragraph of the docstring and the return type describe the verb in corolistener-json(7).
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple, TypeVar

from corolistener.wire.control.frames import ADMIN

Method = Callable[..., Awaitable[Mapping[str, object] | None]]
M = TypeVar("M", bound=Method)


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
) -> Callable[[M], M]:
    """Register a method as the handler of a verb. A method that returns None gives the answer `{}`.

    - `socket`: ADMIN if only root may ask. Each such request is logged. CLIENT if every client may ask.
    - `exclusive`: the admin socket refuses this CLIENT verb. Verbs for events and messages need this, because that socket
      allows only a few connections and does not limit their share of the event loop.
    - `polled`: this ADMIN verb is not logged, because a program repeats it every few seconds.
    - `cached`: unprivileged clients share the answer for a moment (daemon/control/budgets).
    """

    def register(method: M) -> M:
        assert name not in VERBS, f"{name} has two handlers"
        VERBS[name] = Verb(method, socket, exclusive, socket == ADMIN and not polled, cached)
        return method

    return register
