"""`corolistener xapi install`: writes the directory that xapi finds under `cluster-stack-root`."""

import argparse
import os
import shutil
import stat
from pathlib import Path

from corolistener.cli.common import session
from corolistener.cli.common.parser import Parser
from corolistener.errors import EffectError
from corolistener.host import files
from corolistener.integrations.xapi import programs


def add_subcommand(verbs: "argparse._SubParsersAction[Parser]") -> None:
    """Add the subcommand install."""
    verb = verbs.add_parser("install", help="write the programs that xapi runs; do that on every host")
    verb.add_argument("--root", metavar="DIR", default=programs.ROOT, help=f"cluster-stack-root (default: {programs.ROOT})")
    verb.set_defaults(perform=_run_install)


def _run_install(args: argparse.Namespace) -> int:
    """Write the programs of the stack. Replace each file at once, because xapi may be running the programs."""
    settings = session.load_settings(args.config)
    directory = Path(args.root, programs.NAME).absolute()
    facts = settings.hook_facts()
    program = shutil.which(facts["program"]) or facts["program"]
    try:
        wanted = programs.stack_files(settings.paths.run, program, facts["settings"])
        outdated = {name: file for name, file in wanted.items() if not _is_installed(directory / name, *file)}
        directory.mkdir(parents=True, exist_ok=True)
        for name, (content, mode) in outdated.items():
            new = directory / f".{name}.{os.getpid()}"
            new.write_bytes(content)
            new.chmod(mode)
            files.sync_file_and_entry(new)
            new.replace(directory / name)
        files.sync_directory(directory)
    except OSError as error:
        raise EffectError("xapi install", files.describe_error(error, directory)) from None
    result = f"wrote {directory}" if outdated else f"{directory} is already installed"
    print(f"{result}; xapi uses it with `cluster-stack-default = {programs.NAME}` in a file in /etc/xapi.conf.d")
    return 0


def _is_installed(path: Path, content: bytes, mode: int) -> bool:
    return path.is_file() and path.read_bytes() == content and stat.S_IMODE(path.stat().st_mode) == mode
