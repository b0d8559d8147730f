"""The type of each answer of the daemon. The daemon builds these types, the commands read them, and mypy checks both.

A key is one line: `name: Annotated[TYPE, "Its meaning."]`. If the values are codes, a second text names the table of their
meanings, for example "text.render.MODE". `scripts/pages` makes the manual page corolistener-json(7) from these lines.

A key is never removed. If the previous release's daemon does not send a new key, the client adds it as null, false, 0 or
empty (wire/control/older). Choose the type so that this value means "nothing is known".
"""
