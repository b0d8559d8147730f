"""Explains how to get a Python module that is not installed."""

PACKAGES = {"psycopg2": "python3-psycopg2", "libvirt": "python3-libvirt"}
"""The modules that the Debian package only recommends."""


def missing(error: ModuleNotFoundError) -> str:
    """Return one line with the module and the remedy."""
    module = (error.name or "").partition(".")[0]
    if module in PACKAGES:
        return f"the Python module {module} is missing: apt-get install {PACKAGES[module]}"
    return f"the Python module {error.name} is missing: install corolistener again, with its dependencies"
