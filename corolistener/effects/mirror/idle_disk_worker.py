"""The program that reads disks for idle_disks. A read that hangs in the daemon would keep it from restarting.

Standard input is a socket. A request is JSON: a name, and the paths of volumes. The answer is the name, and whether one works.
"""

import errno
import json
import mmap
import os
import threading

MESSAGE_MOST = 4096


def _passes_read_test(path: str) -> bool:
    """Return False if a direct read of the volume's first page fails. A missing link or a lack of memory says nothing about the
    disk."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECT)
    except OSError:
        return True
    try:
        return os.preadv(descriptor, [mmap.mmap(-1, mmap.PAGESIZE)], 0) > 0  # O_DIRECT needs aligned memory
    except OSError as error:
        return error.errno in (errno.ENOMEM, errno.EINVAL)
    finally:
        os.close(descriptor)


def _test_volumes_and_reply(name: str, paths: list[str]) -> None:
    os.write(0, json.dumps([name, any(map(_passes_read_test, paths))]).encode())


def main() -> None:
    while request := os.read(0, MESSAGE_MOST):
        threading.Thread(target=_test_volumes_and_reply, args=json.loads(request), daemon=True).start()


if __name__ == "__main__":
    main()
