"""Removes secrets from texts that people copy, mail and attach to reports: error messages, the log and journals.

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
WORD = re.compile(r'[^\s"]+')
WEB = re.compile(r"(?i)(https?://)([^\s/?#'\"]*+)([^\s'\"]*+)")
QUOTED_OR_WORD = re.compile(r"""'(?:[^'\\]|\\.)*+'?|"(?:[^"\\]|\\.)*+"?|[^\s'"\[(][^\s]*+""")
STARS = re.compile(r"\*+")
MASK = "***"


def mask_url_passwords(value: str) -> str:
    """Return the text with MASK for the password of each URL."""
    if "@" not in value or "://" not in value:
        return value
    return WORD.sub(
        lambda word: _hide_secret_lengths(word[0], _mask_login_password(word[0])) if "://" in word[0] else word[0], value
    )


def mask_message(value: str) -> str:
    """Return an error message with MASK for each secret. The path of a web address counts, because a webhook has its token
    there. A text in quotes is the user's input, so a password in it may contain blanks."""
    return QUOTED_OR_WORD.sub(lambda found: _hide_secret_lengths(found[0], _mask_user_input(found[0])), value)


def _mask_user_input(part: str) -> str:
    quote = part[0] if part[0] in "'\"" and part[-1] == part[0] and len(part) > 1 else ""
    inner = part[1:-1] if quote else part
    if quote or ("=" in inner and "=-" not in inner and "=@" not in inner):  # KEY=- and KEY=@FILE are advice
        inner = SECRET.sub(_mask_matched_secret, inner)
    inner = WEB.sub(_mask_web_address, _mask_login_password(inner))
    return quote + TOKEN.sub(lambda found: "*" * len(found[0]), inner) + quote


def _mask_login_password(word: str) -> str:
    """Mask the password in USER:PASSWORD@HOST. People type passwords with any character, so it ends at the last @."""
    scheme = word.find("://")
    end = word.rfind("@")
    colon = word.find(":", scheme + 1 if 0 <= scheme < end else 0, max(end, 0))
    return word if colon < 0 else word[: colon + 1] + "*" * (end - colon - 1) + word[end:]


def _mask_web_address(found: re.Match[str]) -> str:
    scheme, server, path = found.groups()
    user, at, host = server.rpartition("@")
    return scheme + (user if ":" in user else "*" * len(user)) + at + host + path[:1] + "*" * len(path[1:])


def _hide_secret_lengths(before: str, after: str) -> str:
    """Return the masked text without the lengths of its secrets."""
    return after if after == before else STARS.sub(MASK, after)


def mask_text(value: str) -> str:
    """Return the text with each character of a secret replaced by `*`."""
    value = DEFINITION.sub(lambda found: "*" * len(found[0]), value)
    value = SECRET.sub(_mask_matched_secret, value)
    if "://" in value:
        value = WORD.sub(
            lambda word: WEB.sub(_mask_web_address, _mask_login_password(word[0])) if "://" in word[0] else word[0], value
        )
    return TOKEN.sub(lambda found: "*" * len(found[0]), value)


def mask_file_content(value: bytes) -> bytes:
    """Redact the content of a file: return a corosync.conf unchanged, and replace every byte of any other file with `*`."""
    return value if CONF.match(value) and PLAIN.fullmatch(value) else b"*" * len(value)


def mask_packed_value(data: Any) -> Any:
    """Remove the secrets from a value that wire.values.pack has encoded, and return the result."""
    match data:
        case str():
            return mask_text(data)
        case list():
            return [mask_packed_value(each) for each in data]
        case {"!": "bytes", "v": str(encoded)}:
            return {"!": "bytes", "v": base64.b64encode(mask_file_content(base64.b64decode(encoded))).decode()}
        case dict():
            return {key: value if key == "!" else mask_packed_value(value) for key, value in data.items()}
        case _:
            pass
    return data


def _mask_matched_secret(found: re.Match[str]) -> str:
    """Mask the matched secret, but keep the keyword and quotes. `token: 1000` is not masked, because it is a corosync
    timeout."""
    secret = next(group for group in found.groups()[1:] if group is not None)
    if NUMBER.fullmatch(secret) and "token" in found[1].lower():
        return found[0]
    return found[0].removesuffix(secret) + "*" * len(secret)
