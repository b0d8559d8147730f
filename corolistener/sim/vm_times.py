"""How long the actions of a hypervisor take, in ms: usually, at least and at most."""

GUEST_ENDS_MS = (2000, 300, 20_000)
"""How long a guest takes to shut down."""
SLOW_MS = (0, 200, 3000)
SLOW_SHARE = 0.05
PREPARE_MS = (0, 0, 2000)
"""How long a migration takes until the target expects the VM."""
NOTICE_MS = (0, 0, 30_000)
"""How long a migration target takes to notice that the source has lost power. The source sends no notification."""
LATE_SHARE, CAUSE_MS = 0.3, (20, 1, 2000)
"""The share of VM ends that a list shows before the event with the cause has been read, and the delay of that event."""
CONNECT_MS = (10, 1, 300)
STUMBLES_MS = (10, 1, 50)
STARTS_MS = 40
"""How long a VM that a user starts is visible as suspended before it executes anything."""
