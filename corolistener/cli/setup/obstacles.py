"""What would make `init` fail. It is tested before any change, so that `--dry-run` refuses the same as the real run."""

import contextlib
import os
import pwd
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from corolistener.cli.checks import ports
from corolistener.cli.common.libvirt_defaults import QEMU_CONF
from corolistener.cli.hooks import hooks
from corolistener.coroconf.tree import Document
from corolistener.effects.disk.formatting import call_with_timeout
from corolistener.effects.vm.settings import QEMU, hypervisor_kind_of
from corolistener.errors import EffectError, RequestRefused
from corolistener.host import share_files, storage_probe
from corolistener.host.hypervisor import libvirt_conf
from corolistener.settings import schema


def refuse_for_cluster(own_file: Path, shared: bytes | None, conf: Document) -> None:
    """Raise ConfigError or RequestRefused if a cluster with these shared settings and this corosync.conf cannot be made."""
    examined = schema.load_with_diagnostics(str(own_file), shared, optional=True)
    if examined.settings is None:
        raise examined.problems[0]
    ports.refuse_taken(examined.settings, conf)
    refuse_for_vms(examined.settings.vms.uri, examined.settings.vms.shared_storage)


def refuse_for_vms(uri: str | None, storages: Iterable[str]) -> None:
    """Raise ConfigError or RequestRefused if no VM could be managed here."""
    if uri is None:
        return
    hooks.require_installable(uri, Path(hooks.DIRECTORY))
    user = _find_qemu_user()
    if user is None or hypervisor_kind_of(uri) is not QEMU or os.geteuid() != 0:
        return
    for path in storages:
        if path.startswith("/") and storage_probe.mount_of(path).remote:
            with contextlib.suppress(EffectError):  # a server that is away may return
                call_with_timeout(path, partial(_refuse_inaccessible_share, path, user))


def _refuse_inaccessible_share(path: str, user: pwd.struct_passwd) -> None:
    """Refuse a share that QEMU cannot enter, unless root can still change that from here."""
    if not os.path.isdir(path) or os.access(path, os.W_OK):
        return
    for group in os.getgrouplist(user.pw_name, user.pw_gid):
        with share_files.act_as_user(user.pw_uid, group):
            if os.access(path, os.X_OK, effective_ids=True):
                return
    mend = f"on the server, give the directory and the images to uid {user.pw_uid}, or export it with no_root_squash"
    raise RequestRefused("bad-request", f"{path}: root is squashed, and QEMU's user {user.pw_name} cannot enter it: {mend}")


def _find_qemu_user() -> pwd.struct_passwd | None:
    named = libvirt_conf.read_string(QEMU_CONF, "user").removeprefix("+")
    for name in [named] if named else share_files.QEMU_USERS:
        with contextlib.suppress(KeyError):
            return pwd.getpwuid(int(name)) if name.isdecimal() else pwd.getpwnam(name)
    return None
