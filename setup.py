import subprocess
import sys

from setuptools import setup
from setuptools.command.build_py import build_py

VERSION = [sys.executable, "scripts/version"]


class BuildWithVersion(build_py):
    """Writes the version of the build into the built copy of the package."""

    def run(self) -> None:
        super().run()
        if not self.editable_mode:
            subprocess.check_call([*VERSION, "--stamp", f"{self.build_lib}/corolistener/__init__.py"])


setup(
    version=subprocess.check_output(VERSION, text=True).strip(),
    cmdclass={"build_py": BuildWithVersion},
    cffi_modules=["corolistener/corosync/build.py:" + lib for lib in ("cpg", "quorum", "votequorum", "cmap", "cfg")],
)
