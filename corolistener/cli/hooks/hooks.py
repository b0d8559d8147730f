"""List and test the hooks, or install the libvirt hook, which prevents managed VMs from starting on the wrong node.

If VMmanager is installed, `install` also creates a symlink to this program at the path that VMmanager's scripts use.
"""

import argparse
import os
import shlex
import sys
from pathlib import Path

import corolistener
from corolistener.cli.common import hook_age, libvirt_defaults, session
from corolistener.cli.common.parser import Parser
from corolistener.cli.hooks import hook_calls, vmmanager, vmmanager_link
from corolistener.effects.vm.managed_list import NAME
from corolistener.effects.vm.settings import hypervisor_kind_of
from corolistener.errors import ConfigError, RequestRefused
from corolistener.host import systemd
from corolistener.settings.schema import PATH, Settings, shipped_hook_path

ACTIONS = ("list", "run", "install", "status", "restore-libvirt", "node-changed", "relocate", "placed")
DIRECTORY = "/etc/libvirt/hooks"
MARK = "# libvirt's qemu hook: a VM in the cluster's care starts where corolistener has placed it"
"""The marker line that identifies our libvirt hook.

The line is the same in all versions. A hook without this line belongs to another program.
"""


def add_arguments(parser: Parser) -> None:
    """Add the subcommands of `hooks`."""
    verbs = parser.add_subparsers(dest="action", metavar="|".join(ACTIONS), required=True)
    hook_calls.add_subcommands(verbs)
    for action, text in (
        ("install", "install or update the libvirt hook"),
        ("status", "show whether the libvirt hook is installed"),
    ):
        verb = verbs.add_parser(action, help=text)
        verb.add_argument(
            "--directory", metavar="DIR", default=DIRECTORY, help=f"libvirt hook directory (default: {DIRECTORY})"
        )
    restore = verbs.add_parser("restore-libvirt", help="undo what `init` of an earlier release has switched off in libvirt")
    restore.set_defaults(perform=_restore_libvirt)
    vmmanager.add_subcommands(verbs)


def run(args: argparse.Namespace) -> int:
    """Run the subcommand and return its exit status. Raises ConfigError, RequestRefused.

    `hooks status` returns 1 if libvirt's hook is missing, not executable, or not the one that `hooks install` would write.
    """
    if "perform" in args:
        return int(args.perform(args))
    directory = Path(args.directory)
    settings = session.load_settings(args.config)
    if args.action == "status":
        wanted = render_libvirt_hook(settings)
        place = directory / hypervisor_kind_of(settings.vms.uri).hook
        found = _read_installed_hook(place)
        if found == wanted and not os.access(place, os.X_OK):
            print(f"{place}: not executable, so libvirt ignores it: `corolistener hooks install`")
            return 1
        print(f"{place}: {_describe_installed_hook(found, wanted)}")
        return int(found != wanted)
    vmmanager_link.create_if_needed()
    if install_libvirt_hook(settings, directory):
        daemons = ("libvirtd", hypervisor_kind_of(settings.vms.uri).daemon)
        units = " ".join(each for each in daemons if systemd.has_unit(f"{each}.service")) or "libvirtd"
        print(f"libvirt looks for hooks when it starts: `systemctl try-restart {units}`; VMs keep running")
    return 0


def _restore_libvirt(args: argparse.Namespace) -> int:
    """The hook and the drop-in of libvirt-guests come first, because they replace the old settings."""
    settings = session.load_settings(args.config)
    install_libvirt_hook(settings, Path(DIRECTORY))
    libvirt_defaults.restore_ownership()
    if not systemd.is_running():
        print("restart libvirtd, because systemd does not run here; VMs keep running")
        return 0
    libvirt_defaults.restore_guests()
    systemd.restart_running("libvirtd", hypervisor_kind_of(settings.vms.uri).daemon)
    print("restarted libvirt; VMs keep running")
    return 0


def require_installable(uri: str | None, directory: Path) -> None:
    """Raise RequestRefused or ConfigError if the hook for this hypervisor cannot be installed."""
    place = directory / hypervisor_kind_of(uri).hook
    found = _read_installed_hook(place)
    if found is not None and MARK not in found:
        raise RequestRefused(
            "foreign-file", f"{place} was not created by corolistener and is left unchanged; give it another name"
        )
    if not directory.parent.is_dir():
        raise RequestRefused("no-libvirt", f"there is no {directory.parent}: libvirt is not installed here")


def remove_libvirt_hook(uri: str | None) -> None:
    """Delete libvirt's hook, if it is ours. Raises ConfigError, OSError."""
    place = Path(DIRECTORY, hypervisor_kind_of(uri).hook)
    if MARK in (_read_installed_hook(place) or ""):
        place.unlink()
        print(f"deleted {place}")


def install_libvirt_hook(settings: Settings, directory: Path) -> bool:
    """Install libvirt's hook and print the result. Raises ConfigError, RequestRefused.

    Return True if no executable hook existed before. libvirt must then be restarted, because libvirt looks for hooks
    only at startup.
    """
    wanted = render_libvirt_hook(settings)
    place = directory / hypervisor_kind_of(settings.vms.uri).hook
    found = _read_installed_hook(place)
    require_installable(settings.vms.uri, directory)
    is_executable = os.access(place, os.X_OK)  # libvirt ignores any other file
    if found == wanted and is_executable:
        print(f"{place} is already installed")
        return False
    former_installed_at = hook_age.installed_at(place, settings.paths.run) if is_executable else None
    _write_hook_atomically(place, directory / ".corolistener.new", wanted)
    if former_installed_at is not None:
        hook_age.record_update(place, settings.paths.run, former_installed_at)
    print(f"wrote {place}")
    return not is_executable


def render_libvirt_hook(settings: Settings) -> str:
    """Return the text of the shipped hook, with the paths of this installation filled in. Raises ConfigError."""
    path = shipped_hook_path("libvirt/qemu")
    try:
        text = Path(path).read_text(encoding="utf-8")
    except OSError as error:
        raise ConfigError(path, 0, error.strerror or str(error)) from None
    places = {
        "managed=${COROLISTENER_MANAGED:-/var/lib/corolistener/managed}": str(Path(settings.paths.state, NAME)),
        "settings=${COROLISTENER_SETTINGS:-/etc/corolistener/corolistener.toml}": str(Path(settings.path or PATH).absolute()),
        "run=${COROLISTENER_RUN:-/run/corolistener}": settings.paths.run,
        # In a virtual environment, Python is a symlink. Resolve it, because AppArmor lets libvirt run only programs in
        # /usr/bin.
        "python=${COROLISTENER_PYTHON:-/usr/bin/python3}": str(Path(sys.executable).resolve()),
        "package=${COROLISTENER_PACKAGE:-}": str(Path(corolistener.__file__).resolve().parent.parent),
    }
    for line, place in places.items():
        if text.count(f"\n{line}\n") != 1:
            raise ConfigError(path, 0, f"expected one line {line}")
        text = text.replace(line, f"{line.partition(':-')[0]}:-{shlex.quote(place)}}}")
    return text


def _read_installed_hook(place: Path) -> str | None:
    """Return the text of the installed hook; None if it is missing; "" for a binary file, which cannot be our hook."""
    try:
        return place.read_text(encoding="utf-8")
    except FileNotFoundError:
        return None
    except UnicodeDecodeError:
        return ""
    except OSError as error:
        raise ConfigError(str(place), 0, error.strerror or str(error)) from None


def _describe_installed_hook(found: str | None, wanted: str) -> str:
    if found is None:
        return "not installed: `corolistener hooks install`"
    if MARK not in found:
        return "not created by corolistener"
    return "there" if found == wanted else "installed, but outdated or for other settings: `corolistener hooks install`"


def _write_hook_atomically(place: Path, temporary: Path, text: str) -> None:
    """Write the hook to the file `temporary`, then rename that file to `place`.

    `temporary` must be outside the hook's directory, because libvirt runs every file in that directory.
    """
    try:
        place.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
        temporary.unlink(missing_ok=True)
        temporary.touch(mode=0o600, exist_ok=False)
        temporary.write_text(text, encoding="utf-8")
        temporary.chmod(0o755)
        temporary.rename(place)
    except OSError as error:
        raise ConfigError(str(error.filename or place), 0, error.strerror or str(error)) from None
