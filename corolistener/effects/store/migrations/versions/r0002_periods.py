"""Adds the state history tables and an index on event codes. Fills `placement` and `configuration` from existing events."""

from typing import Any

import sqlalchemy as sa
from alembic import op

revision = "0002"
down_revision = "0001"

TIME = sa.DateTime(timezone=True)
NUMBER = sa.BigInteger()


def upgrade() -> None:
    op.create_index("event_code", "event", ["code", "id"])
    _create_period_table("mastership", (), quorate=sa.Boolean(), master=NUMBER, answer=sa.JSON())
    _create_period_table(
        "node", ("node",), node=NUMBER, member=sa.Boolean(), eligible=sa.Boolean(), priority=NUMBER, answer=sa.JSON()
    )
    _create_period_table("vm", ("vm",), vm=sa.Text(), state=sa.Text(), answer=sa.JSON())
    _create_period_table("obligation", ("vm",), vm=sa.Text(), node=NUMBER, why=sa.Text())
    _create_period_table("hook_run", (), hook=sa.Text(), verb=sa.Text(), status=sa.Text(), output=sa.Text())
    placement = _create_period_table("placement", ("vm",), vm=sa.Text(), node=NUMBER, generation=NUMBER)
    configuration = _create_period_table("configuration", (), version=NUMBER, sha256=sa.Text())
    op.bulk_insert(placement, _periods_from_events("vm-placed", "vm-moved", "vm-forgotten"))
    op.bulk_insert(configuration, _periods_from_events("config-committed"))


def _create_period_table(name: str, key: tuple[str, ...], **columns: Any) -> sa.Table:
    table = op.create_table(
        name,
        sa.Column("id", NUMBER.with_variant(sa.Integer(), "sqlite"), primary_key=True),
        sa.Column("observer", NUMBER, nullable=False),
        sa.Column("since", TIME, nullable=False),
        sa.Column("until", TIME),
        *(sa.Column(column, kind) for column, kind in columns.items()),
    )
    op.create_index(f"{name}_until", name, ["until", "observer", *key])
    return table


def _periods_from_events(*codes: str) -> list[dict[str, Any]]:
    """Return a period for each event with these codes. A period lasts until the node's next event about the same VM or file."""
    kinds: dict[str, Any] = {
        "id": NUMBER,
        "node": NUMBER,
        "time": TIME,
        "code": sa.Text(),
        "vm": sa.Text(),
        "fields": sa.JSON(),
    }
    event = sa.table("event", *(sa.column(name, kind) for name, kind in kinds.items()))
    rows = []
    current = dict[tuple[int, str | None], dict[str, Any]]()
    for _, node, time, code, vm, fields in op.get_bind().execute(event.select().where(event.c.code.in_(codes)).order_by("id")):
        current.pop((node, vm), {})["until"] = time
        if code == "vm-forgotten":
            continue
        row = current[node, vm] = {"observer": node, "since": time, "until": None}
        if vm is None:
            row.update(version=int(fields["version"]), sha256=fields["sha"])
        else:
            row.update(vm=vm, node=int(fields["node"]), generation=int(fields.get("generation", 0)) or None)
        rows.append(row)
    return rows
