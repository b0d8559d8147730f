"""The components and log levels that `corolistener debug` accepts."""

import logging

ROOMS = {
    "core": "decisions (debug: each event with its actions)",
    "daemon": "all other lines (debug: each event for local programs)",
    "corosync": "corosync's own log",
}
LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}
