"""The log entry of an operator's request: who has asked for what."""

from corolistener.daemon.control.sessions import Request
from corolistener.wire.control.arguments import replace_control_characters

SHOWN = ("vm", "node", "to", "name", "action", "on", "drain", "live", "force", "dry_run", "confirmed")
"""The arguments that are logged. Others can have secrets or whole files."""
VALUE_MOST = 255


def describe_request(request: Request) -> dict[str, str]:
    """Return the fields of the entry `request`. The arguments are not validated yet."""
    peer = request.session.peer
    fields = {"verb": request.verb, "uid": str(peer.uid), "pid": str(peer.pid)}
    if request.user:
        fields["user"] = request.user
    for name in SHOWN:
        value = request.args.get(name)
        if isinstance(value, str | int):
            fields[name] = replace_control_characters(str(value)[:VALUE_MOST])
    return fields
