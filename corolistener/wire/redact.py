"""Removes secrets from texts that people copy, mail and attach to reports: journals, and output made from journals.

A VM definition can contain console passwords, and is stored with its checksum. If only the password were masked, an attacker
could try passwords until the checksum matches. So definitions and their fragments are masked completely. corosync.conf is not
masked, because corosync's key is in a separate file. Masking preserves lengths, because the core's decisions depend on the
lengths. So a redacted journal replays exactly like the original.
"""

import base64
import re
from typing import Any

CONF = re.compile(rb"^\s*(?:#[^\n]*\n\s*)*(?:totem|nodelist|quorum|logging|system|resources|uidgid|nozzle)\b[^<]*\{")
"""Matches the beginning of a corosync.conf. No other data in the core matches this pattern."""
PLAIN = re.compile(rb"[^<>]*")
SECRET = re.compile(
    r"""(?ix)
    ( (?: pass(?:wd|word|phrase)? | secret
        | (?<![a-z]) (?: pwd | (?:api|auth|private|secret|shared)[_-]?key | (?:join[_ -]?)?token ) )
      ["']? \s* [=:] \s* )
    (?: " ((?:[^"\\]|\\.)*) | ' ((?:[^'\\]|\\.)*) | (\S+) )
    """
)
"""Matches a keyword and the secret that follows the keyword. The secret either ends at a space or is in quotes. The closing
quote is optional."""
TOKEN = re.compile(r"(?<![0-9A-Za-z])(?=[0-9A-Za-z]*[A-Za-z])(?![0-9a-f]+(?![0-9A-Za-z]))[0-9A-Za-z]{32}(?![0-9A-Za-z])")
"""Matches a join token: 32 letters and digits. Hexadecimal strings are excluded, because they are checksums."""
DEFINITION = re.compile(r"<(?:domain|devices|graphics|secret|disk|qemu:)[\s>].*", re.S)
NUMBER = re.compile(r"\d{1,9}")


def text(value: str) -> str:
    """Return the text with each character of a secret replaced by `*`."""
    value = DEFINITION.sub(lambda found: "*" * len(found[0]), value)
    value = SECRET.sub(_starred, value)
    return TOKEN.sub(lambda found: "*" * len(found[0]), value)


def content(value: bytes) -> bytes:
    """Redact the content of a file: return a corosync.conf unchanged, and replace every byte of any other file with `*`."""
    return value if CONF.match(value) and PLAIN.fullmatch(value) else b"*" * len(value)


def packed(data: Any) -> Any:
    """Remove the secrets from a value that wire.values.pack has encoded, and return the result."""
    match data:
        case str():
            return text(data)
        case list():
            return [packed(each) for each in data]
        case {"!": "bytes", "v": str(encoded)}:
            return {"!": "bytes", "v": base64.b64encode(content(base64.b64decode(encoded))).decode()}
        case dict():
            return {key: value if key == "!" else packed(value) for key, value in data.items()}
        case _:
            pass
    return data


def _starred(found: re.Match[str]) -> str:
    """Mask the matched secret, but keep the keyword and quotes. `token: 1000` is not masked, because it is a corosync
    timeout."""
    secret = next(group for group in found.groups()[1:] if group is not None)
    if NUMBER.fullmatch(secret) and "token" in found[1].lower():
        return found[0]
    return found[0].removesuffix(secret) + "*" * len(secret)
