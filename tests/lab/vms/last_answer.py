"""A program for a node: relays port 16510 to its libvirtd, and drops the connection instead of a migration's last answer.

Its arguments are two shell commands. The first runs before the last call, and the second in place of its answer.
"""

import socket
import struct
import subprocess
import sys
import threading

PORT = 16510
LIBVIRTD = "/run/libvirt/libvirt-sock"
FINISH = 306
"""REMOTE_PROC_DOMAIN_MIGRATE_FINISH3_PARAMS."""
HEAD = struct.Struct(">5I")


def carry(source: socket.socket, to: socket.socket) -> None:
    stream = source.makefile("rb")
    while len(head := stream.read(HEAD.size)) == HEAD.size:
        size, _, _, call, is_answer = HEAD.unpack(head)
        body = stream.read(size - HEAD.size)
        if call == FINISH:
            subprocess.run(["sh", "-c", sys.argv[2 if is_answer else 1]], check=False)
            if is_answer:
                break
        to.sendall(head + body)
    to.shutdown(socket.SHUT_RDWR)


def main() -> None:
    server = socket.create_server(("", PORT))
    while True:
        client, _ = server.accept()
        libvirtd = socket.socket(socket.AF_UNIX)
        libvirtd.connect(LIBVIRTD)
        threading.Thread(target=carry, args=(client, libvirtd)).start()
        threading.Thread(target=carry, args=(libvirtd, client)).start()


if __name__ == "__main__":
    main()
