"""The mount point of a unit is found however its file is written."""

import shutil
import subprocess

import pytest
from hypothesis import given
from support.odd_names import printable_names

from corolistener.host.mounts import units

FORMS = (
    "[{section}]\nWhere={where}/",
    "\ufeff[{section}]\r\n \tWhere = {where}/ \r\n",
    "[{section}]\nWhere=/old\nWhere=\\\n; a note\n  {where}/\n#Where=/new\n[X-Notes]\nWhere=/else\n",
    "[{section}]\nWhere=%f\n",
    "[{section}]\n",
)


@pytest.mark.skipif(not shutil.which("systemd-escape"), reason="needs systemd-escape")
@given(printable_names)
def test_any_point_is_found_in_any_form(tmp_path_factory, name):
    point = f"/srv/{name}"
    stem = subprocess.check_output(["systemd-escape", "--path", point], text=True).strip()
    directory = tmp_path_factory.mktemp("units")
    for form in FORMS:
        for section in ("Mount", "Automount"):
            text = form.format(section=section, where=point.replace("%", "%%"))
            (directory / f"{stem}.{section.lower()}").write_bytes(text.encode())
        assert list(units.read_mount_points(f"{directory}/*mount")) == [point, point]


def test_a_unit_that_is_gone_or_masked_names_no_point(tmp_path):
    (tmp_path / "gone.mount").symlink_to("nowhere")
    (tmp_path / "masked.mount").symlink_to("/dev/null")
    assert list(units.read_mount_points(f"{tmp_path}/*mount")) == []
