"""Makes the handlers of the verbs that the requests about VMs declare (core/protocol/requests)."""

from dataclasses import fields
from typing import Any, get_args

import msgspec

from corolistener.answers.vms import Accepted
from corolistener.core.protocol.declarations import ControlVerb
from corolistener.core.protocol.requests import VmRequest
from corolistener.daemon.control.sessions import Request
from corolistener.daemon.control.verbs import Method, verb
from corolistener.ids import NodeId
from corolistener.wire.control.fields import NodeNumber, Vm, parse_args
from corolistener.wire.control.requests import Milliseconds

ARGUMENT_TYPES: dict[object, object] = {
    bool: bool,
    int: Milliseconds | None,
    NodeId: NodeNumber | None,
}
"""The type of an argument, by that of its field. With null, the field keeps its default."""


def add_declared_verbs(owner: type) -> None:
    """Give the class a method for each declared verb. These call its method `submit_to_master`."""
    for kind in get_args(VmRequest):
        for declared in kind.verbs:
            setattr(owner, f"_handle_{declared.name}", verb(declared.name)(_build_handler(kind, declared)))


def _build_handler(kind: type, declared: ControlVerb) -> Method:
    options = [(each.name, ARGUMENT_TYPES[each.type], each.default) for each in fields(kind) if each.name in declared.options]
    arguments = msgspec.defstruct("Arguments", [("vm", Vm), *options])

    async def handle(self: Any, request: Request) -> Accepted:
        given = msgspec.structs.asdict(parse_args(request.args, arguments))
        name = given.pop("vm")
        order = kind(name, **{key: value for key, value in given.items() if value is not None})
        accepted: Accepted = await self.submit_to_master(request, declared.adjust(order))
        return accepted

    handle.__doc__ = declared.description
    return handle
