"""The table [notify], and the types of its values."""

import re
from dataclasses import dataclass, field
from typing import Annotated
from urllib.parse import urlsplit

from corolistener.settings import types as kinds
from corolistener.settings.types import LIVE, Kind

RECIPIENTS_MOST = 20
TEXT_MOST = 2000
MAILBOX = re.compile(
    r"[A-Za-z0-9!#$%&'*+/=^_`{|}~-]+(?:\.[A-Za-z0-9!#$%&'*+/=^_`{|}~-]+)*(?:@[A-Za-z0-9-]+(?:\.[A-Za-z0-9-]+)*)?"
)
SERVER = re.compile(r"(?:[A-Za-z0-9_.-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]+)?")


def _validate_ascii(value: object) -> str:
    if not isinstance(value, str) or not 0 < len(value) <= TEXT_MOST or not (value.isascii() and value.isprintable()):
        raise ValueError
    return value


def _validate_mailbox(value: object) -> str:
    if not MAILBOX.fullmatch(text := _validate_ascii(value)) or len(text) > 254:
        raise ValueError
    return text


def _validate_recipients(value: object) -> tuple[str, ...]:
    listed = value if isinstance(value, list) else [value]
    if len(listed) > RECIPIENTS_MOST:
        raise ValueError
    return tuple(dict.fromkeys(map(_validate_mailbox, listed)))


def _validate_server(value: object) -> str:
    parts = urlsplit(f"//{_validate_ascii(value)}")
    if not SERVER.fullmatch(str(value)) or parts.port == 0:
        raise ValueError
    (parts.hostname or "").encode("idna")  # rejects an empty or long label
    return str(value)


def _validate_webhook(value: object) -> str:
    parts = urlsplit(url := _validate_ascii(value))
    if parts.scheme not in ("http", "https") or " " in url:
        raise ValueError
    _validate_server(parts.netloc.rpartition("@")[2])
    return url


RECIPIENTS = Kind(f"a mail address such as 'ops@example.org', or a list of at most {RECIPIENTS_MOST}", _validate_recipients)
SENDER = Kind("a mail address such as 'cluster@example.org'", _validate_mailbox)
SMTP_SERVER = Kind("HOST or HOST:PORT, with an IPv6 address in brackets", _validate_server)
USER = Kind("a user name in printable ASCII", _validate_ascii)
PASSWORD = Kind("a password in printable ASCII", _validate_ascii, secret=True)
WEBHOOK = Kind(
    f"a URL that begins with https:// or http://, of at most {TEXT_MOST} ASCII characters", _validate_webhook, secret=True
)


@dataclass(frozen=True, slots=True)
class Notify:
    """[notify]: the receivers of notifications (monitoring.md). `webhook` and `smtp_password` must never be shown."""

    mail: Annotated[tuple[str, ...], RECIPIENTS, LIVE] = ()
    webhook: Annotated[str | None, WEBHOOK, LIVE] = field(default=None, repr=False)
    delay_s: Annotated[float, kinds.seconds_between(1, 3600), LIVE] = 60.0
    mail_from: Annotated[str | None, SENDER, LIVE] = None
    smtp_server: Annotated[str, SMTP_SERVER, LIVE] = "localhost:25"
    smtp_tls: Annotated[bool, kinds.FLAG, LIVE] = True
    smtp_user: Annotated[str | None, USER, LIVE] = None
    smtp_password: Annotated[str | None, PASSWORD, LIVE] = field(default=None, repr=False)
    ca_file: Annotated[str | None, kinds.PATH, LIVE] = None

    def configured_channels(self) -> list[str]:
        """Return the names of the channels that have a receiver."""
        return [name for name in ("mail", "webhook") if getattr(self, name)]

    def find_contradiction(self) -> tuple[str, str] | None:
        """Return a key that does not fit the others, and the reason."""
        if bool(self.smtp_user) != bool(self.smtp_password):
            return "smtp_user" if self.smtp_user else "smtp_password", "a login needs both smtp_user and smtp_password"
        if self.smtp_user and not self.smtp_tls:
            return "smtp_tls", "a login needs TLS, because the password would travel in clear text"
        return None
