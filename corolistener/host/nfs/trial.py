"""Finds out with a throwaway client whether a server may be asked about a living one (safety rule 47)."""

import contextlib
import secrets

from corolistener.host.nfs.client import Client, Server
from corolistener.host.nfs.xdr import Code, Refused


class Unsafe(OSError):
    """A question about a client would get no useful answer from this server, or would end that client's locks."""

    def __init__(self, server: Server) -> None:
        super().__init__(f"the NFS server {server.address} cannot end the locks of a dead node safely")
        self.server = server


async def require_safe_server(server: Server, limit_s: float) -> None:
    """Return if `Client.server_knows_client` works on this server and changes nothing. Raises Unsafe, or OSError if that stays
    unknown."""
    name = f"corolistener trial {secrets.token_hex(8)}"
    with contextlib.closing(Client(server, limit_s)) as client, contextlib.closing(Client(server, limit_s)) as asker:
        await client.begin_session(name)
        try:
            known = await asker.server_knows_client(name)
            await client.renew_lease()
        except Refused as error:
            if error.code == Code.DELAY:
                raise
            known = False
        finally:
            with contextlib.suppress(OSError):
                await client.begin_session(name)  # the question may have ended the session
                await client.end_session()
    if not known:
        raise Unsafe(server)
