"""Decides what is wrong with the cluster. Rules turn the daemon's answers into problems, and every view only lays them out.

No decision about a VM reads any of this. One fault raises up to a dozen problems, and the remedy of a consequence can do harm.
So one table in `causes` says which problem explains which. It judges one moment, so a consequence that outlasts its cause
stands alone again.

- The table can take a coincidence for a consequence. So the views shorten a consequence to its headline instead of omitting it.
- JSON keeps its order and only gains `cause`, because a program may take the first problem for the most urgent one.
- Only mail spares the messages about consequences, because a program behind a webhook may wait for a certain topic.

The absence of warnings is not enough for "All is well" (`verdict`). A note, an unprotected VM, a single node or a missing
answer rules it out. A new kind of note does so too, until it is listed as harmless.
"""
