"""Finds problems in the logging section. corosync does not start if a value there is unknown."""

from collections.abc import Iterator

from corolistener.coroconf.problems import Problem, error
from corolistener.coroconf.tree import Document, Section

YES_NO = ("yes", "on", "no", "off")
ON_OFF = ("on", "off")
PRIORITIES = ("emerg", "alert", "crit", "err", "error", "warning", "notice", "info", "debug")
FACILITIES = (
    *("auth", "authpriv", "cron", "daemon", "ftp", "kern", "lpr", "mail", "news", "syslog", "user", "uucp"),
    *(f"local{number}" for number in range(8)),
)
EVERYWHERE = {
    **dict.fromkeys(("to_stderr", "to_syslog", "to_logfile", "to_file"), YES_NO),
    **dict.fromkeys(("syslog_priority", "syslog_level", "logfile_priority"), PRIORITIES),
    "syslog_facility": FACILITIES,
    "debug": ("on", "off", "trace"),
}
"""The keys of logging and of each logger_subsys, with the values that corosync accepts."""
AT_THE_TOP = {
    **EVERYWHERE,
    **dict.fromkeys(("fileline", "function_name", "blackbox"), ON_OFF),
    "timestamp": ("on", "off", "hires"),
}
"""The keys allowed directly in the logging section, with the values that corosync accepts."""


def logging_problems(document: Document) -> Iterator[Problem]:
    """Report logging values that would prevent corosync from starting."""
    for section in document.sections("logging"):
        yield from _unknown_value_problems(section, AT_THE_TOP)
    for section in document.sections("logging.logger_subsys"):
        if "." not in (section.get("subsys") or ""):  # corosync ignores a subsystem with a dot in its name
            yield from _unknown_value_problems(section, EVERYWHERE)
    for section in document.sections("logging.logging_daemon"):
        if section.get("name") == "corosync":  # skip the sections of other daemons, which accept different values
            yield from _unknown_value_problems(section, AT_THE_TOP if section.get("subsys") is None else EVERYWHERE)


def _unknown_value_problems(section: Section, keys: dict[str, tuple[str, ...]]) -> Iterator[Problem]:
    for entry in section.entries:
        words = keys.get(entry.key)
        value = entry.value.lower() if words is PRIORITIES else entry.value
        if words and value not in words and entry is section.entry(entry.key):
            yield error(entry.line, "logging-value", f"{entry.key} must be one of {', '.join(words)}")
