"""An NFS server that has only clients and sessions, for the kinds of server that the rack lacks."""

import contextlib
import os
import socketserver
import threading

from corolistener.host.nfs.client import LAST_FRAGMENT, UPDATE, Server
from corolistener.host.nfs.xdr import Code, Op, Reader, Refused, encode_words

INVALID = 22
BAD_SESSION = 10052
MANNERS = {
    "linux": (False, Code.NOT_SAME),
    "freebsd": (True, 0),
    "drops and denies it": (True, Code.NOT_SAME),
    "knows no update": (False, INVALID),
    "busy": (False, Code.DELAY),
}
"""For an update of a known client with another verifier: whether that client loses its state, and the error."""


class Nas(socketserver.ThreadingTCPServer):
    """`clients`: the id of each confirmed client, by name. `named`: the name in each EXCHANGE_ID."""

    def __init__(self, manner):
        super().__init__(("127.0.0.1", 0), _Connection)
        self.manner = manner
        self.place = Server(*self.server_address)
        self.clients = {}
        self.named = []
        self._offered = {}
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()

    def server_close(self):
        self.shutdown()
        super().server_close()

    def perform(self, operation, call):
        client = call.read_fixed(8)
        if operation == Op.EXCHANGE_ID:
            return self._exchange(call.read_opaque().decode(), call.read_word())
        if operation == Op.CREATE_SESSION:
            self.clients[self._offered[client]] = client
        if client not in self.clients.values():
            raise Refused(BAD_SESSION)
        if operation == Op.DESTROY_CLIENTID:
            del self.clients[self._offered[client]]
        return client + bytes(28)

    def _exchange(self, name, flags):
        self.named.append(name)
        if flags & UPDATE:
            if name not in self.clients:
                raise Refused(Code.NOENT)
            drops, error = MANNERS[self.manner]
            if drops:
                del self.clients[name]
            if error:
                raise Refused(error)
        client = os.urandom(8)
        self._offered[client] = name
        return client + encode_words(1)


class _Connection(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(ConnectionError):
            while mark := self.rfile.read(4):
                reply = self._reply(Reader(self.rfile.read(int.from_bytes(mark) - LAST_FRAGMENT)))
                self.wfile.write(encode_words(LAST_FRAGMENT | len(reply)) + reply)

    def _reply(self, call):
        accepted = encode_words(call.read_word(), 1, 0, 0, 0, 0)
        call.read_fixed(24)
        call.read_opaque()  # the credentials
        call.read_fixed(20)
        operation = call.read_word()
        try:
            return accepted + encode_words(0, 0, 1, operation, 0) + self.server.perform(operation, call)
        except Refused as error:
            return accepted + encode_words(error.code)
