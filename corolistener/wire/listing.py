"""Formats the table of `corolistener -l`.

The daemon sends the table as formatted text, because the client would need more time to import a JSON parser than to make the
request.
"""

TYPE_CHECKING = False  # `corolistener -l` may import this module, and typing is slow to import
if TYPE_CHECKING:
    from corolistener.answers.status import Node, Status, Table

TITLE = "VMmanager-cloud node list"
RULE = "=" * 61
HEADS = ("Id", "Ip", "Status", "Master/Slave", "Priority")
WIDTHS = (10, 17, 10, 14, 10)


def table_answer(status: "Status") -> "Table":
    """Return the answer for `corolistener -l`.

    The table is null during a panic or without quorum, because the client must then print more than the table.
    """
    return {"table": format_table(status["nodes"]) if status["quorate"] and not status["panic"] else None}


def format_table(nodes: "list[Node]") -> str:
    """Format the node table as VMmanager's own corolistener prints it. Rows are sorted by node id, and columns are
    right-aligned. A null value is shown as `?`."""
    values = sorted((node["id"], node["ip"], node["status"], node["role"], node["priority"]) for node in nodes)
    rows = [HEADS, *(tuple("?" if each is None else str(each) for each in row) for row in values)]
    longest = [max(len(row[column]) for row in rows) for column in range(len(WIDTHS))]
    widths = [max(width, most + (column > 0)) for column, (width, most) in enumerate(zip(WIDTHS, longest, strict=True))]
    lines = ["".join(field.rjust(width) for field, width in zip(row, widths, strict=True)) for row in rows]
    return "\n".join([TITLE, RULE, *lines]) + "\n"
