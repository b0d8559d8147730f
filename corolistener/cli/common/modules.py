"""Explains how to get a Python module or a package that is not installed."""

import shutil

PACKAGES = {"psycopg2": "python3-psycopg2"}
"""The modules that the Debian package only recommends."""
RPM_NAMES = {"fence-agents": "fence-agents-all", "postgresql": "postgresql-server"}


def describe_missing(error: ModuleNotFoundError) -> str:
    """Return one line with the module and the remedy."""
    module = (error.name or "").partition(".")[0]
    if module == "libvirt":
        from corolistener.effects.vm.settings import describe_missing_libvirt

        return describe_missing_libvirt()
    if module in PACKAGES:
        return f"the Python module {module} is missing: apt-get install {PACKAGES[module]}"
    return f"the Python module {error.name} is missing: install corolistener again, with its dependencies"


def install_command(package: str) -> str:
    """Return the command that installs what Debian calls `package`."""
    tool = next(filter(shutil.which, ("apt-get", "dnf", "yum")), "apt-get")
    return f"{tool} install {package if tool == 'apt-get' else RPM_NAMES.get(package, package)}"
