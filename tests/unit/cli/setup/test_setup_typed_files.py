"""Files as editors save them and as people type them, and the limits of every file that a user names."""

import codecs
import os
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from corolistener.cli.common import run_directory
from corolistener.cli.setup import config
from corolistener.core.model.config import CloudAddress
from corolistener.coroconf import cman, edit
from corolistener.coroconf.tree import parse
from corolistener.errors import ConfigError
from corolistener.settings import reader, schema
from unit.cli.conftest import Type

Save = Callable[[str], bytes]
SAVED: dict[str, Save] = {
    "bom": lambda text: text.encode("utf-8-sig"),
    "two-boms": lambda text: codecs.BOM_UTF8 + text.encode("utf-8-sig"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "trailing-blanks": lambda text: text.replace("\n", " \t\n").encode(),
    "leading-line": lambda text: b"\n" + text.encode(),
}
WIDE: dict[str, Save] = {
    "notepad": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "utf-16-be": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "utf-16-without-bom": lambda text: text.encode("utf-16-le"),
    "utf-32": lambda text: text.encode("utf-32"),
}
saved = pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)
ADDRESS = CloudAddress("192.0.2.10", 24, "br1")
NOWHERE = '\n[vmmgr]\nconf = "/dev/null"\n'
CLUSTER = Path(__file__).with_name("cluster.conf").read_text()


def written(path: Path, content: str | bytes) -> str:
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    path.chmod(0o600)
    return str(path)


def address_from(tmp_path: Path, vmmgr: str | bytes) -> CloudAddress | None:
    conf = written(tmp_path / "vmmgr.conf", vmmgr)
    return schema.load(written(tmp_path / "toml", f'[vmmgr]\nconf = "{conf}"\n')).address


@saved
def test_settings(tmp_path: Path, save: Save) -> None:
    text = '[paths]\nrun = "/run/other"\n[cloud]\nip = "192.0.2.10"\nmask = 24\ndevice = "br1"' + NOWHERE
    path = written(tmp_path / "toml", save(text))
    assert schema.load(path).address == ADDRESS
    assert run_directory.read_from_settings(path) == "/run/other"


@saved
def test_vmmgr_conf(tmp_path: Path, save: Save) -> None:
    assert address_from(tmp_path, save("CloudIpDev br1\nCloudIp 192.0.2.10\nCloudMask 24\n")) == ADDRESS


@saved
def test_a_token_file(tmp_path: Path, save: Save) -> None:
    assert config._read_token_file(Path(written(tmp_path / "token", save("abcd" * 8 + "\n")))) == "abcd" * 8


@saved
@pytest.mark.parametrize(
    ("verb", "text"),
    [
        ("simulate", "# One node.\n\nnodes 1\n----\n(nothing)\n"),
        ("convert", CLUSTER.replace('"1.0"', '"1.0" encoding="UTF-8"')),
    ],
    ids=["story", "cluster.conf"],
)
def test_stories_and_cluster_conf(typed: Type, tmp_path: Path, save: Save, verb: str, text: str) -> None:
    clean = typed(verb, written(tmp_path / "file", text))
    assert clean.status == 0
    assert typed(verb, written(tmp_path / "file", save(text))) == clean


@pytest.mark.parametrize("save", WIDE.values(), ids=WIDE)
def test_another_encoding_is_named(typed: Type, tmp_path: Path, save: Save) -> None:
    with pytest.raises(ConfigError, match=r"vmmgr\.conf: .*UTF-16.*save the file as UTF-8"):
        address_from(tmp_path, save("CloudIp 192.0.2.10\n"))
    for words in ("replay", "simulate", "convert", "status --config"):
        done = typed(*words.split(), written(tmp_path / "file", save("# ours\n")))
        assert (done.status, done.err.count("\n"), "UTF-16" in done.err) == (78, 1, True)


@pytest.mark.parametrize(
    "line",
    [
        'CloudIpDev "br1"',
        "CloudIpDev 'br1'",
        "CloudIpDev \u201cbr1\u201d",
        "cloudipdev br1",
        "CLOUDIPDEV\tbr1",
        "CloudIpDev\u00a0br1\u00a0",
        "CloudIpDev=br1",
        "CloudIpDev = br1",
        "CloudIpDev: br1",
        'CloudIpDev "br1" # the bridge',
        "\ufeffCloudIpDev br1",
        "CloudIpDev br1\n#CloudIpDev br2\nCloudIpDevice br3",
    ],
)
def test_a_line_of_vmmgr_conf(tmp_path: Path, line: str) -> None:
    assert address_from(tmp_path, f"CloudIp 192.0.2.10\nCloudMask 24\n{line}\n") == ADDRESS


def test_the_colons_of_an_address_in_vmmgr_conf_are_kept(tmp_path: Path) -> None:
    assert address_from(tmp_path, "CloudIp ::2\n") == CloudAddress("::2", 128, "vmbr0")


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("x = True", "line 2, column 5"),
        ("ip = \u201chunter2\u201d", "U+201C (left double quotation mark)"),
        ("ip =\u00a01", "U+00A0 (no-break space)"),
        ('ip = "hunter2\u201d', "line 2, column 15"),
        ("device = hunter2", "line 2, column 10"),
        ('ip: "hunter2"', "Expected '=' after a key"),
        ("a." * 100_000 + "a = 1", "more than 1000 dots"),
    ],
    ids=lambda value: ascii(value[:20]),
)
def test_a_mistake_in_the_settings_is_located(tmp_path: Path, line: str, cause: str) -> None:
    (problem,) = schema.find_problems(written(tmp_path / "toml", f"[cloud]\n{line}{NOWHERE}"))
    assert (problem.line, cause in problem.why, "hunter2" in str(problem)) == (2, True, False), problem


@pytest.mark.parametrize(("value", "hint"), [('"2500"', True), ('"-1"', False), ('"soon"', False)])
def test_a_number_in_quotes_is_named(tmp_path: Path, value: str, hint: bool) -> None:
    (problem,) = schema.find_problems(written(tmp_path / "toml", f"[fencing]\ngrace_ms = {value}{NOWHERE}"))
    assert problem.why.endswith("; write 2500 without quotes") == hint


def test_many_mistakes_cost_one_search_for_lines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    searches, search = [], reader.index_key_lines
    monkeypatch.setattr(reader, "index_key_lines", lambda text: searches.append(1) or search(text))
    found = schema.find_problems(written(tmp_path / "toml", "[cloud]\n" + "".join(f"k{n} = 1\n" for n in range(5000))))
    assert (len(found), len(searches), found[0].line) == (101, 1, 2)
    assert "stopped after 100 errors" in found[-1].why


@pytest.mark.parametrize("words", ["replay", "simulate", "convert", "config push", "-l --config", "status --config"])
@pytest.mark.parametrize("kind", ["endless", "large", "pipe"])
def test_a_file_without_an_end_is_one_line(typed: Type, tmp_path: Path, words: str, kind: str) -> None:
    path = "/dev/zero" if kind == "endless" else str(tmp_path / "file")
    if kind == "pipe":
        os.mkfifo(path, 0o600)
    elif kind == "large":
        os.truncate(written(Path(path), ""), 100_000_000)
    done = typed(*words.split(), path)
    assert (done.status, done.err.count("\n")) == (78, 1)
    assert done.err.startswith(f"corolistener: {path}: ")


def test_a_pipe_with_a_writer_is_read(typed: Type, tmp_path: Path) -> None:
    reading, writing = os.pipe()
    writer = threading.Timer(0.7, lambda: (os.write(writing, CLUSTER.encode()), os.close(writing)))
    writer.start()
    try:
        assert typed("convert", f"/dev/fd/{reading}").status == 0
    finally:
        writer.join()
        os.close(reading)


@pytest.mark.parametrize(
    ("text", "why"),
    [("# x\n" + "show\n" * 20_000, "more than 20000 lines"), ("# x\n" + "x" * 20_000, ":2: longer than 10000 characters")],
    ids=["lines", "line"],
)
def test_the_limits_of_a_story(typed: Type, tmp_path: Path, text: str, why: str) -> None:
    assert why in typed("simulate", written(tmp_path / "story", text)).err


def cluster_of(count: int) -> bytes:
    nodes = "".join(f'<clusternode name="n{number}"/>' for number in range(count))
    return f'<cluster name="c"><clusternodes>{nodes}</clusternodes></cluster>'.encode()


def test_convert_parses_its_result_a_fixed_number_of_times(monkeypatch: pytest.MonkeyPatch) -> None:
    parsed = []
    monkeypatch.setattr(edit, "parse", lambda *given: parsed.append(1) or parse(*given))
    assert cman.convert(cluster_of(300), "f").corosync.count("nodeid") == 300
    assert len(parsed) < 10
    with pytest.raises(ConfigError, match="at most 2000"):
        cman.convert(cluster_of(2001), "f")


@pytest.mark.parametrize(
    ("content", "cause"), [("<cluster name=\u201cc\u201d/>".encode(), "curly quotes"), (b'<cluster name="\xe4"/>', "UTF-8")]
)
def test_a_mistake_in_cluster_conf_is_named(content: bytes, cause: str) -> None:
    with pytest.raises(ConfigError, match=cause):
        cman.convert(content, "f")


@pytest.mark.parametrize("first", ["", "\n", "# ours\n", "# {ours}\n", "# ours {\n", "# }\n"])
@pytest.mark.parametrize(("form", "cause"), [("bom", "byte order mark"), ("notepad", "UTF-16"), ("utf-16-be", "UTF-16")])
def test_corosync_conf_is_refused_as_corosync_does_with_the_cause(first: str, form: str, cause: str) -> None:
    with pytest.raises(ConfigError) as refused:
        parse((SAVED | WIDE)[form](first + "totem {\n\tversion: 2\n}\n"))
    assert (refused.value.line, str(refused.value).count(cause)) == (1, 1)
