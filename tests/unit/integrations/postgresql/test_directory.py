"""Which of PostgreSQL's programs serve a data directory."""

import pytest

from corolistener.integrations.postgresql import directory


@pytest.mark.parametrize(
    ("version", "place"), [("15", "usr/lib/postgresql/15"), ("14", "usr/pgsql-14"), ("", "usr/pgsql-17"), ("13", None)]
)
def test_the_programs_fit_the_data(version, place, tmp_path, monkeypatch):
    monkeypatch.setattr(directory, "BINARIES", [(f"{tmp_path}{each}", start) for each, start in directory.BINARIES])
    for each in ("usr/lib/postgresql/15", "usr/pgsql-9.6", "usr/pgsql-14", "usr/pgsql-17"):
        (tmp_path / each / "bin").mkdir(parents=True)
        (tmp_path / each / "bin/pg_ctl").touch()
    (tmp_path / "PG_VERSION").write_text(f"{version}\n")
    assert directory.Directory(str(tmp_path)).program_path("pg_ctl") == (
        f"{tmp_path}/{place}/bin/pg_ctl" if place else "pg_ctl"
    )
