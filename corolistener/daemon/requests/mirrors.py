"""Handles the verb of `corolistener mirror`."""

from corolistener.answers.vms import Accepted
from corolistener.daemon.control.sessions import Request
from corolistener.daemon.control.verbs import verb
from corolistener.daemon.requests.operators import Operators
from corolistener.errors import RequestRefused
from corolistener.wire.control import mirrors


class MirrorRequests:
    """The requests about mirrors that are made at this node."""

    def __init__(self, operators: Operators) -> None:
        self._operators = operators

    @verb("mirror")
    async def _handle_mirror(self, request: Request, dry_run: bool = False) -> Accepted:
        """Change the mirror with this `name` (at most 48 letters, digits, - and _) and `id` (16 hexadecimal digits). `action`
        is create, filled, grow, remove, repair, discard, offline, verify or cancel-verify. create and grow take `size`, in
        bytes: whole MiB, from 4 MiB to 64 TiB. create takes a new random `id`, and optionally the node `peer`, `degraded`:
        true, and `source`: the absolute path (at most 500 bytes) of an image that the caller writes before it sends filled.
        With `snapshots`, the bytes of `size` that are room for them, the caller writes a qcow2 image, even without `source`.
        discard takes the `node` whose copy is destroyed, and offline the `node` whose copy is disconnected.
        With `dry_run`: true, only a refusal is reported. The answer precedes the commit, so follow `mirrors` in `status`."""
        node = self._operators.node
        wanted = mirrors.parse_mirror_request(request.args, node.config.me)
        if dry_run:
            if why := node.core.mirror_refusal(wanted):
                raise RequestRefused("refused", why)
            return {"node": None}
        return await self._operators.submit_to_master(request, wanted)
