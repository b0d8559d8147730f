"""Join the daemons' group next to the daemons, and repeat messages that are heard there, until killed."""

import select

from corolistener.corosync.cpg import Cpg, Delivered
from corolistener.corosync.errors import TryAgain
from corolistener.daemon.ring.membership import GROUP

OFTEN = 20
"""One in this many messages is repeated, because the program also hears its own messages."""


def main() -> None:
    heard = 0
    with Cpg() as group:
        group.join(GROUP)
        print("joined", flush=True)
        while True:
            select.select([group.fileno()], [], [])
            for value in group.dispatch():
                heard += isinstance(value, Delivered)
                if isinstance(value, Delivered) and heard % OFTEN == 1:
                    try:
                        group.mcast(value.message)
                    except TryAgain:
                        pass


main()
