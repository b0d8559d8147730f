"""Serve a read-only web page about the cluster, and metrics for Prometheus. corolistener-web.service runs this.

Beyond loopback, the page needs TLS and a token.
"""

import argparse
import asyncio
import contextlib
import ipaddress
import logging
import os
import re
import socket

from corolistener.cli.common import run_directory
from corolistener.cli.common.parser import EX_USAGE, Parser, complain, forbid_combination, whole_number
from corolistener.monitor import access

PORT = 5410
SOCKET_PATH_MOST = 107
LIBRARIES = ("jinja2", "markupsafe", "prometheus_client", "tornado")


def add_arguments(parser: Parser) -> None:
    """Add the arguments --listen, --port, --socket, --host, --certificate, --key, --token-file and --run-directory."""
    add = parser.add_argument
    listen = add(
        "--listen",
        metavar="ADDRESS",
        type=_parse_address,
        default="127.0.0.1",
        help="IP address to listen on (default: 127.0.0.1)",
    )
    port = add(
        "--port",
        metavar="PORT",
        type=whole_number(0, 65535),
        default=PORT,
        help=f"TCP port (default: {PORT}; 0: any free port)",
    )
    unix = add("--socket", metavar="PATH", type=_parse_socket_path, help="serve Cockpit's page on this new Unix socket instead")
    forbid_combination(parser, unix, listen, port)
    add(
        "--host",
        metavar="NAME",
        type=_parse_host_name,
        action="append",
        default=[],
        help="a further name of this server; repeatable",
    )
    add("--certificate", metavar="FILE", help="TLS certificate with its chain, in PEM format")
    add("--key", metavar="FILE", help="key of the certificate (default: it is in the certificate's file)")
    add("--token-file", metavar="FILE", help="file with the token that readers must give")
    add("--run-directory", metavar="DIR", help="[paths] run, for a user who cannot read the settings")


def _parse_address(text: str) -> str:
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        raise argparse.ArgumentTypeError(f"expected an IP address without a port, such as 0.0.0.0, found {text!r}") from None


def _parse_socket_path(text: str) -> str:
    if not 0 < len(os.fsencode(text)) <= SOCKET_PATH_MOST:
        raise argparse.ArgumentTypeError(f"expected a path of 1 to {SOCKET_PATH_MOST} bytes, found {text!r}")
    return text


def _parse_host_name(text: str) -> str:
    with contextlib.suppress(ValueError):
        return str(ipaddress.ip_address(text))
    if not re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,253}", text):
        raise argparse.ArgumentTypeError(f"expected a host name without a port, such as n1.example.org, found {text!r}")
    return text.lower().removesuffix(".")


def run(args: argparse.Namespace) -> int:
    """Serve until SIGTERM or Ctrl-C. Raises ConfigError, EffectError."""
    local = ipaddress.ip_address(args.listen).is_loopback
    if not local and not (args.certificate and args.token_file):
        complain(f"{args.listen} is not loopback: add --certificate and --token-file, or use `ssh -L {PORT}:localhost:{PORT}`")
        return EX_USAGE
    if args.key and not args.certificate:
        complain("--key needs --certificate")
        return EX_USAGE
    try:
        from corolistener.monitor import server
    except ModuleNotFoundError as error:
        if (error.name or "").partition(".")[0] not in LIBRARIES:
            raise
        complain(f"the web page needs {error.name}: install corolistener with `pip install '.[web]'`, or its Debian package")
        return 1
    allowed = access.Access(
        args.listen,
        args.port,
        (*args.host, *(() if local else (socket.gethostname().lower(),))),
        access.read_tls(args.certificate, args.key or args.certificate) if args.certificate is not None else None,
        access.read_token(args.token_file) if args.token_file is not None else b"",
        args.socket,
    )
    directory = args.run_directory or _find_run_directory(args.config)
    logging.basicConfig(format="corolistener: %(message)s")
    asyncio.run(server.serve(allowed, directory, lambda address: print(f"serving {address}", flush=True)))
    return 0


def _find_run_directory(config: str | None) -> str:
    """Return the directory of the daemon's sockets. Usually only root can read the settings, because they have passwords."""
    if config is None and not os.access(run_directory.PATH, os.R_OK):
        return run_directory.RUN_DIRECTORY
    return run_directory.read_from_settings(config)
