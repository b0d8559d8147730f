"""The durations of hypervisor actions in ms. Each triple is (typical, minimum, maximum)."""

GUEST_ENDS_MS = (2000, 300, 20_000)
"""How long a guest takes to shut down."""
SLOW_MS = (0, 200, 3000)
SLOW_SHARE = 0.05
PREPARE_MS = (0, 0, 2000)
"""The time from the start of a migration until the target is ready to receive the VM."""
NOTICE_MS = (0, 0, 30_000)
"""How long a migration target takes to notice that the source has lost power. The source sends no notification."""
LATE_SHARE, CAUSE_MS = 0.3, (20, 1, 2000)
"""Sometimes a stopped VM disappears from the hypervisor's list before an event reports why it stopped. LATE_SHARE is the
probability of this case, and CAUSE_MS is the delay of the event."""
CONNECT_MS = (10, 1, 300)
STUMBLES_MS = (10, 1, 50)
STARTS_MS = 40
"""How long a manually started VM appears as suspended before it begins to run."""
