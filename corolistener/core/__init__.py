"""The decision logic of one node: pure values and functions, with no clock, logging, I/O, randomness or blocking.

Each package of the core is a *room*. A room with data of its own declares it in its `scope.py`. A scope extends the scope of
the room below, and mypy rejects any other access. Only the owner changes an object. tests/project/test_owners.py checks that
by syntax, so it misses changes through a parameter.

At run time there is one object, so scopes cost nothing. An immutable copy per step would be stale, because a node gains its
lease, becomes master and takes the address in one pass. Separate parameters would be five to eight.
"""
