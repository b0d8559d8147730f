"""The program that reads disks for idle_disks. A read that hangs in the daemon would keep it from restarting.

Standard input is a socket. A request is JSON: a name, and the paths of volumes. The answer is the name, and whether one works.
"""

import errno
import json
import mmap
import os
import threading

MESSAGE_MOST = 4096


def _works(path: str) -> bool:
    """A missing link or a lack of memory says nothing about the disk."""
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


def _answer(name: str, paths: list[str]) -> None:
    os.write(0, json.dumps([name, any(map(_works, paths))]).encode())


def main() -> None:
    while request := os.read(0, MESSAGE_MOST):
        threading.Thread(target=_answer, args=json.loads(request), daemon=True).start()


if __name__ == "__main__":
    main()
