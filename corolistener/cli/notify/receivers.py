"""Hands a notification to a mail server or a webhook. Certificates are verified. No reason of a failure has a secret."""

import base64
import contextlib
import http.client
import ipaddress
import json
import smtplib
import socket
import ssl
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate
from urllib.parse import unquote, urlsplit

from corolistener import __version__
from corolistener.cli.notify.texts import Message, truncate_with_note
from corolistener.errors import EffectError
from corolistener.host.threads import start_thread
from corolistener.settings.notify import Notify
from corolistener.wire.control.arguments import replace_control_characters
from corolistener.wire.notices import MAIL, Outcome

LIMIT_S = 30.0
"""The time for one delivery. It also bounds the resolver, and a receiver that answers byte by byte."""
SMTP_PORT = 25
SMTPS_PORT = 465
CHAT_MOST = 1900
"""The length of the key `text`. Discord accepts 2000 characters."""
INERT = str.maketrans({"`": "'", "<": "\u2039", "@": "@\u200b"})
"""Keeps a name from ending the code block of a chat message, and from becoming a link or a mention."""
WHY_MOST = 300


def deliver(channel: str, settings: Notify, message: Message) -> Outcome:
    """Make one attempt, of at most LIMIT_S."""
    send, server = (_send_mail, f"{settings.smtp_server}: ") if channel == MAIL else (_post_to_webhook, "")
    try:
        delivered = True
        why = start_thread(lambda: send(settings, message)).result(LIMIT_S)
    except (OSError, EffectError, http.client.HTTPException, ValueError) as error:
        advice = "; start a mail server there, or set [notify] smtp_server"
        delivered = False
        why = _describe_error(error)
        if channel == MAIL and isinstance(error, ConnectionRefusedError):
            why += advice
    for secret in filter(None, (settings.smtp_password, urlsplit(settings.webhook or "").hostname if not server else "")):
        why = why.replace(secret, "...")
    return Outcome(delivered, why and replace_control_characters(server + why)[:WHY_MOST])


def _describe_error(error: Exception) -> str:
    match error:
        case EffectError():
            return error.why
        case TimeoutError():
            return f"no answer within {LIMIT_S:g} s"
        case ssl.SSLCertVerificationError():
            return f"its certificate is not trusted ({error.verify_message}); [notify] ca_file can name its authority"
        case smtplib.SMTPAuthenticationError():
            return f"the login is refused ({error.smtp_code}); check smtp_user and smtp_password in [notify]"
        case smtplib.SMTPRecipientsRefused():
            return _describe_refused_recipients(error.recipients)
        case smtplib.SMTPResponseException():
            return f"it answers {_format_smtp_reply(error.smtp_code, error.smtp_error)}"
        case smtplib.SMTPException():
            return str(error)
        case OSError(strerror=str(text)):
            return text
        case _:
            return f"the exchange has failed ({type(error).__name__})"  # the text of the error may quote the URL


def _format_smtp_reply(code: int, text: bytes | str) -> str:
    return f"{code} {text.decode(errors='replace') if isinstance(text, bytes) else text}"


def _describe_refused_recipients(recipients: dict[str, tuple[int, bytes]]) -> str:
    return "; ".join(f"{name} is refused: {_format_smtp_reply(*reply)}" for name, reply in recipients.items())


def _make_tls_context(settings: Notify) -> ssl.SSLContext:
    context = ssl.create_default_context()
    # The default since Python 3.13. It refuses an authority without keyUsage, which is what `openssl req -x509` makes.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    try:
        if settings.ca_file:
            context.load_verify_locations(settings.ca_file)
    except OSError as error:
        why = "it has no certificate in PEM format" if isinstance(error, ssl.SSLError) else error.strerror
        raise EffectError("notify", f"[notify] ca_file {settings.ca_file}: {why}") from None
    return context


def _send_mail(settings: Notify, message: Message) -> str:
    """Send the mail. Return which recipients were refused, if others were accepted."""
    parts = urlsplit(f"//{settings.smtp_server}")
    own = _own_host_name()
    host = parts.hostname or ""
    port = parts.port or SMTP_PORT
    tls = settings.smtp_tls and (bool(settings.smtp_user) or port == SMTPS_PORT or not _is_local(host))
    sender = settings.mail_from or f"corolistener@{own}"
    if tls and port == SMTPS_PORT:
        server: smtplib.SMTP = smtplib.SMTP_SSL(host, port, own, timeout=2 * LIMIT_S, context=_make_tls_context(settings))
    else:
        server = smtplib.SMTP(host, port, own, timeout=2 * LIMIT_S)
    with contextlib.closing(server):
        if tls and port != SMTPS_PORT:
            server.ehlo_or_helo_if_needed()
            if not server.has_extn("starttls"):
                raise EffectError("notify", "it does not offer STARTTLS; [notify] smtp_tls = false allows clear text")
            server.starttls(context=_make_tls_context(settings))
        if settings.smtp_user:
            server.login(settings.smtp_user, settings.smtp_password or "")
        refused = server.sendmail(sender, settings.mail, _build_email(message, sender, settings.mail))
        with contextlib.suppress(OSError):  # the mail is accepted, so the server's goodbye is not awaited
            server.putcmd("quit")
    return _describe_refused_recipients(refused)


def _own_host_name() -> str:
    name = socket.getfqdn()
    return socket.gethostname() if name.startswith("localhost") else name


def _is_local(host: str) -> bool:
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _build_email(message: Message, sender: str, recipients: tuple[str, ...]) -> bytes:
    letter = EmailMessage(SMTP)
    letter["From"] = sender
    letter["To"] = ", ".join(recipients)
    letter["Date"] = formatdate(localtime=True)
    # The library decodes "=?...?=" in a value, and the decoded text could have a line break.
    letter["Subject"] = message.subject.replace("=?", "= ?")
    letter["Message-ID"] = f"<{message.id}@corolistener.invalid>"
    letter["Auto-Submitted"] = "auto-generated"
    letter.set_content(message.body, cte="quoted-printable")
    return letter.as_bytes()


def _post_to_webhook(settings: Notify, message: Message) -> str:
    """Post the JSON. http.client follows no redirect and uses no proxy."""
    parts = urlsplit(settings.webhook or "")
    host = parts.hostname or ""
    timeout = 2 * LIMIT_S
    if parts.scheme == "https":
        server: http.client.HTTPConnection
        server = http.client.HTTPSConnection(host, parts.port or 443, timeout=timeout, context=_make_tls_context(settings))
    else:
        server = http.client.HTTPConnection(host, parts.port or 80, timeout=timeout)
    headers = {"Content-Type": "application/json", "User-Agent": f"corolistener/{__version__}", "Idempotency-Key": message.id}
    if parts.username is not None:
        login = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
        headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    text = truncate_with_note(f"{message.subject}\n\n{message.body}".translate(INERT), CHAT_MOST)
    content = json.dumps({"text": f"```\n{text.strip()}\n```", **message._asdict()}).encode()
    with contextlib.closing(server):
        server.request("POST", (parts.path or "/") + (f"?{parts.query}" if parts.query else ""), content, headers)
        status = server.getresponse().status
    if not 200 <= status < 300:
        redirect = "; redirects are not followed, so set the final URL" if 300 <= status < 400 else ""
        raise EffectError("notify", f"the receiver answers with HTTP status {status}{redirect}")
    return ""
