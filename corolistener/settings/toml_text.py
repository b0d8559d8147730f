"""Parses the text of the settings file. Enforces limits that keep tomllib fast, and names the cause of common typing mistakes.

No message quotes the file, because a line can contain a password.
"""

import re
import tomllib
import unicodedata
from typing import Any

from corolistener.errors import ConfigError

MOST = 1 << 20
"""Maximum size of a settings file in bytes."""
LINES_MOST = VALUES_MOST = 50_000
PARTS_MOST = 8
"""Maximum number of parts of a dotted key. The time that tomllib needs grows with the square of this number."""
DEPTH_MOST = 16

OPAQUE = re.compile(
    r'''\#.* | """(?:[^"\\]++|\\[\s\S]|"(?!""))*+"{0,5} | "(?:[^"\\\n]++|\\.)*+"?'''
    r""" | '''(?:[^']++|'(?!''))*+'{0,5} | '[^'\n]*+'?""",
    re.VERBOSE,
)
"""Matches a comment or a string. The closing quote is optional, so that the search never backtracks."""
LONG_KEY = re.compile(rf'(?:\.[ \t]*+[\w"-]++[ \t]*+){{{PARTS_MOST}}}')
CURLY = re.compile("[\u2018-\u201f\u00ab\u00bb]")
CAUSES = (
    (r"[=,\[]\s*+(?!true|false)(?i:true|false)\b", "write true and false in lower case"),
    (r"=\s*+(?i:yes|no)\s*+(?:$|[,}])", "write true or false, or put text in quotes"),
    (r"^\s*+```", "this line is a code fence of Markdown: delete it"),
    (r"^\s*+(?:;|//)", "a comment begins with #"),
    (r"^\s*+[\w.-]++(?:\s*+:|\s++[^=\s])", "write it as `key = value`"),
    (r"=\s*+\d++,\d", "a number has a decimal point, and no commas"),
    (r"=\s*+[\d.]++\s*+(?:ms|s|m|min|h|d)\s*+$", "write the number without a unit; the name of the key ends with its unit"),
    (r'=[\s\[]*+(?!(?:true|false|[\d_]++(?:\.\d++)?)\s*+(?:$|[],}]))[^\s"{\]]', 'text needs quotes: key = "text"'),
)
"""Patterns for a line without its strings and comment, each with the advice for that mistake."""


def parse(text: str, path: str) -> dict[str, Any]:
    """Return the tables of the TOML text. Raises ConfigError."""
    if text.count("\n") > LINES_MOST:
        raise ConfigError(path, 0, f"too large for settings: more than {LINES_MOST} lines")
    bare = OPAQUE.sub(lambda found: "" if found[0][0] == "#" else '"' + "\n" * found[0].count("\n"), text)
    _check_limits(bare, path)
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        at, curly = re.search(r"\(at line (\d+)", str(error)), CURLY.search(text)
        line = int(at[1]) if at else _line_number_at(text, curly.start() if curly else len(text.rstrip()))
        cause = _advice_for_bad_line(text.split("\n")[line - 1], bare.split("\n")[line - 1])
        raise ConfigError(path, line, f"not TOML: {cause or str(error)[:200]}") from None
    except ValueError:  # Python refuses to convert a very long number
        digits = re.search(r"[\d_]{100}", bare)
        raise ConfigError(path, _line_number_at(bare, digits.start()) if digits else 0, "not TOML: too many digits") from None


def _line_number_at(text: str, position: int) -> int:
    return text.count("\n", 0, position) + 1


def _check_limits(bare: str, path: str) -> None:
    if key := LONG_KEY.search(bare):
        raise ConfigError(path, _line_number_at(bare, key.start()), f"too many dots: a key has at most {PARTS_MOST} parts")
    depth = 0
    for count, mark in enumerate(re.finditer(r"[][{}=,.]", bare)):
        depth += (mark[0] in "[{") - (mark[0] in "]}")
        if depth > DEPTH_MOST:
            raise ConfigError(path, _line_number_at(bare, mark.start()), f"nested too deeply: at most {DEPTH_MOST} levels")
        if count >= VALUES_MOST:
            why = f"too large for settings: more than {VALUES_MOST} of the characters = , . [ ] {{ }} outside strings"
            raise ConfigError(path, _line_number_at(bare, mark.start()), why)


def _advice_for_bad_line(line: str, bare: str) -> str:
    """Return the advice for a line that tomllib has refused, or "". `bare` is the line without its strings and comment."""
    if CURLY.search(bare) or any(CURLY.search(each) and each[0] not in ("#", each[-1]) for each in OPAQUE.findall(line)):
        return 'curly quotes, as a word processor makes them: type straight quotes (")'
    if odd := re.search(r"[^\t -~\w]", bare):
        name = unicodedata.name(odd[0], "control character").lower()
        return f"the character U+{ord(odd[0]):04X} ({name}) is outside quotes: delete it, or type it again"
    return next((advice for pattern, advice in CAUSES if re.search(pattern, bare[:1000])), "")
