"""A suggestion fits the verb that was typed."""

import pytest

from corolistener.cli import verbs


def complaint(line, capsys):
    try:
        status = verbs.run(line.split())
    except SystemExit as ended:
        status = ended.code
    assert status == 2
    return capsys.readouterr().err.removeprefix("corolistener: ").strip()


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("vm stop web --to n2", "unknown option '--to'; see `corolistener vm stop --help`"),
        ("vm start web --json", "unknown option '--json'; see `corolistener vm start --help`"),
        ("mirror list --force", "unknown option '--force'; see `corolistener mirror list --help`"),
        ("vm migrate web n2", "unknown word 'n2'; see `corolistener vm migrate --help`"),
        ("vm migrate web --on n2", "unknown option '--on'; did you mean '--to'?"),
        ("vm start web --to=n2", "unknown option '--to=n2'; did you mean '--on'?"),
        ("vm stop web --forse", "unknown option '--forse'; did you mean '--force'?"),
        ("status --jsno", "unknown option '--jsno'; did you mean '--json'?"),
        ("vm --force stop web", "unknown option '--force'; options must be after `vm stop`"),
        ("stop web", "unknown verb 'stop'; did you mean `corolistener vm stop NAME`?"),
        ("undrain n1", "unknown verb 'undrain'; did you mean `corolistener maintenance NODE off`?"),
        ("vm status web", "unknown verb 'status'; did you mean `corolistener vm show NAME`?"),
        ("mirror resize web 2G", "unknown verb 'resize'; did you mean `corolistener mirror grow MIRROR SIZE`?"),
    ],
)
def test_the_suggestion_belongs_to_the_typed_command(line, expected, capsys):
    assert complaint(line, capsys) == expected


@pytest.mark.parametrize("line", ["remove n1", "vm reset web", "vm destroy web", "vm delete web", "mirror delete web"])
def test_a_word_that_only_looks_like_a_verb_gets_no_guess(line, capsys):
    assert "did you mean" not in complaint(line, capsys)
