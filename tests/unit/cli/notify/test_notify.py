"""`notify test` and `notify deliver` against a real mail server and an HTTP server on loopback."""

import io
import json
import ssl
import sys

import msgspec
import pytest
from lab.receivers import PASSWORD, http_server, mail_server, received

from corolistener.cli.notify import receivers, texts
from corolistener.effects.keys.authority import Authority
from corolistener.settings import schema
from corolistener.settings.notify import Notify
from corolistener.wire.notices import Job
from unit.daemon.chronicled import Chronicled

TOKEN = "hook-s3cret"


@pytest.fixture(autouse=True)
def no_resolver(monkeypatch):
    monkeypatch.setattr("socket.getfqdn", lambda name="": "n1.example.org")


@pytest.fixture
def configure(root):
    path = root / "corolistener.toml"
    plain = path.read_text() + f'[store]\nurl = "sqlite:///{root}/store.db"\n'

    def write(**keys):
        path.write_text(plain + "[notify]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items()))
        return str(path)

    return write


@pytest.fixture
def tls(root):
    """Return the context of a server at 127.0.0.1. Its authority is in ca.pem."""
    authority = Authority(b"k" * 32, "test")
    (root / "ca.pem").write_bytes(authority.make_ca_certificate())
    (root / "server.pem").write_bytes(b"".join(authority.issue_key_and_certificate(["127.0.0.1"])))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(root / "server.pem")
    return context


def test_both_receivers_get_the_test_message(typed, root, configure):
    with mail_server(root) as smtp, http_server(root) as http:
        url = f"http://me:p%40ss@127.0.0.1:{http}/{TOKEN}/204?a=b"
        configure(mail=["a@example.org", "root"], smtp_server=f"127.0.0.1:{smtp}", webhook=url)
        got = typed("notify", "test")
    assert (got.status, got.err, len(got.out.splitlines())) == (0, "", 2)
    assert TOKEN not in got.out
    (mail,), (post,) = received(root, "mail"), received(root, "http")
    assert mail["to"] == ["a@example.org", "root"]
    assert "test message" in mail["subject"]
    assert (post["path"], post["headers"]["Authorization"]) == (f"/{TOKEN}/204?a=b", "Basic bWU6cEBzcw==")
    assert post["subject"] in post["text"]
    assert post["body"] == mail["body"]
    assert post["topic"] == "test"


@pytest.mark.filterwarnings("ignore:Session.login_data")
def test_a_relay_needs_starttls_a_trusted_certificate_and_the_password(typed, root, configure, tls):
    def attempt(port, **keys):
        login = {"smtp_user": "me", "smtp_password": PASSWORD, "ca_file": f"{root}/ca.pem", **keys}
        configure(mail="a@example.org", smtp_server=f"127.0.0.1:{port}", **{key: it for key, it in login.items() if it})
        got = typed("notify", "test")
        assert PASSWORD not in got.out + got.err
        assert got.status == bool(got.err)
        return got.err

    with mail_server(root) as port:
        assert "does not offer STARTTLS" in attempt(port)
    with mail_server(root, tls_context=tls, require_starttls=True) as port:
        assert "certificate is not trusted" in attempt(port, ca_file="")
        assert "No such file" in attempt(port, ca_file=f"{root}/none")
        assert "the login is refused (535)" in attempt(port, smtp_password="wrong")
        assert not received(root, "mail")
        assert attempt(port) == ""
    assert [(each["tls"], each["login"]) for each in received(root, "mail")] == [(True, True)]


def test_the_port_for_implicit_tls_needs_no_starttls(typed, root, configure, tls, monkeypatch):
    with mail_server(root, ssl_context=tls) as port:
        monkeypatch.setattr(receivers, "SMTPS_PORT", port)
        configure(mail="a@example.org", smtp_server=f"127.0.0.1:{port}", ca_file=f"{root}/ca.pem")
        assert typed("notify", "test").status == 0
    assert len(received(root, "mail")) == 1


def test_a_refused_recipient_is_named_and_causes_no_retry_for_the_others(root):
    message = texts.Message("id", "test", "c", "n", "subject", "body")
    with mail_server(root) as port:
        some, none = (
            receivers.deliver("mail", Notify(mail=to, smtp_server=f"127.0.0.1:{port}"), message)
            for to in (("unknown@example.org", "a@example.org"), ("unknown@example.org",))
        )
    assert (some.delivered, none.delivered) == (True, False)
    assert some.why == none.why == f"127.0.0.1:{port}: unknown@example.org is refused: 550 no such user"


def test_failures_of_a_webhook_do_not_show_its_url(typed, root, configure, tls, monkeypatch):
    def attempt(url, **keys):
        configure(webhook=url, **keys)
        got = typed("notify", "test", "webhook")
        assert got.status == bool(got.err)
        assert not any(each in got.err for each in (TOKEN, "localhost", "127.0.0.1"))
        return got.err

    with http_server(root, tls=tls) as port:
        url, trusted = f"https://127.0.0.1:{port}/{TOKEN}", {"ca_file": f"{root}/ca.pem"}
        assert "not trusted" in attempt(f"{url}/200")
        assert "mismatch" in attempt(f"https://localhost:{port}/{TOKEN}/200", **trusted)
        assert not received(root, "http")
        assert attempt(f"{url}/200", **trusted) == ""
        assert "status 500" in attempt(f"{url}/500", **trusted)
        assert "redirects are not followed" in attempt(f"{url}/307", **trusted)
        assert len(received(root, "http")) == 3
        (root / "hang").touch()
        monkeypatch.setattr(receivers, "LIMIT_S", 0.3)
        assert "no answer within" in attempt(f"{url}/200", **trusted)


@pytest.mark.parametrize("name", ["a\r\nBcc: b@example.org", "=?utf-8?q?a=0D=0ABcc:_b?=", "``` <!channel> @all ü\u2028\udcff"])
def test_the_names_of_vms_stay_text(root, configure, name):
    message = texts.build_message(Job("mail", "vms-wait", (name, *map(str, range(2999))), "id"), configure())
    with mail_server(root) as smtp, http_server(root) as http:
        settings = Notify(("a@example.org",), f"http://127.0.0.1:{http}/200", smtp_server=f"127.0.0.1:{smtp}")
        assert [receivers.deliver(each, settings, message).why for each in ("mail", "webhook")] == ["", ""]
    (mail,), (post,) = received(root, "mail"), received(root, "http")
    assert "Bcc" not in mail["headers"]
    assert mail["subject"].replace("= ?", "=?").split() == message.subject.split()
    assert mail["to"] == ["a@example.org"]
    assert "3000 VMs" in mail["subject"]
    assert post["text"].count("`") == 6
    assert "<!" not in post["text"]
    assert "@all" not in post["text"]


@pytest.mark.long
def test_an_incident_has_the_text_of_incident_show(typed, root, configure, monkeypatch):
    begin = ("nodes 3", "vms boots=never watchdog=off agents", "boot", "settle", "vm create web on n1", "settle")
    Chronicled(root / "store.db", *begin).play("kill n1", "advance 60s", "fault service-dies n2", "advance 20s")
    monkeypatch.setattr("os.nice", lambda step: 0)
    with http_server(root) as port:
        settings = schema.load(configure(webhook=f"http://127.0.0.1:{port}/200")).notify
        ids = tuple(each["id"] for each in json.loads(typed("incident", "list", "--json").out)["incidents"])
        for subjects in (ids[:1], ids, ("99.9",)):
            order = msgspec.json.encode((Job("webhook", "incident", subjects, "id"), settings))
            monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(order)))
            assert json.loads(typed("notify", "deliver").out) == {"delivered": True, "why": ""}
    one, both, unknown = received(root, "http")
    assert one["body"].startswith(typed("incident", "show", ids[0]).out)
    assert len(one["text"]) < 2000 < len(one["body"])
    assert all(typed("incident", "show", each).out in both["body"] for each in ids)
    assert both["subject"].endswith("and 1 more")
    assert "incident 99.9 is over" in unknown["subject"]
    assert "details are not available" in unknown["body"]


@pytest.mark.parametrize(
    ("keys", "why"),
    [
        ({"mail": "a@example.org, b@example.org"}, "notify.mail: expected a mail address"),
        ({"mail": "a@example.org\nBcc: b"}, "notify.mail: expected a mail address"),
        ({"webhook": f"ftp://127.0.0.1/{TOKEN}"}, "notify.webhook: expected a URL"),
        ({"webhook": f"https://127.0.0.1:port/{TOKEN}"}, "notify.webhook: expected a URL"),
        ({"webhook": f"https:///{TOKEN}"}, "notify.webhook: expected a URL"),
        ({"smtp_server": "smtp://127.0.0.1"}, "notify.smtp_server: expected HOST"),
        ({"smtp_password": TOKEN}, "needs both"),
        ({"smtp_user": "me", "smtp_password": TOKEN, "smtp_tls": False}, "a login needs TLS"),
        ({}, "no receiver is set"),
    ],
)
def test_a_mistake_gets_one_line_without_the_secret(typed, configure, keys, why):
    configure(**keys)
    got = typed("notify", "test")
    assert got.status
    assert why in got.err
    assert got.err.count("\n") == 1
    assert TOKEN not in got.err
