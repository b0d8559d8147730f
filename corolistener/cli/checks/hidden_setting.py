"""Checks that our line in qemu.conf hides no setting of the user's."""

from collections.abc import Iterator

from corolistener.cli.checks.findings import WARNING, Finding, Found
from corolistener.host.hypervisor import migration_host


def check_migration_host(_: Found) -> Iterator[Finding]:
    """Warn if the user has appended a `migration_host` after the setup."""
    if migration_host.is_ours() and migration_host.hides_users_value():
        harm = "libvirt ignores your migration_host, because corolistener's comes first"
        mend = "`corolistener config keygen --tls` removes corolistener's"
        yield Finding(WARNING, "vms", f"{harm}: {mend}", str(migration_host.CONF))
