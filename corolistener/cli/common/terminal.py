"""The console and the progress bar of `rich`. Import this module only when something is drawn, because `rich` loads slowly."""

import os
import re
import sys
import time

from rich.console import Console, RenderableType
from rich.live import Live
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

from corolistener.cli.common.printing import unfiltered_stream
from corolistener.wire import redact
from corolistener.wire.control.arguments import replace_control_characters

MAIL_COLUMNS = 78
BAR_MOST = 24
BAR_SHARE = 5
"""A bar has at most BAR_MOST columns, and at most one in BAR_SHARE columns of the terminal."""


def make_console() -> Console:
    """Return a console on stdout that interprets no markup. A pipe gets no escape codes, and the width of COLUMNS or a mail.

    With NO_COLOR there is no bold or dim text either.
    """
    for name in ("COLUMNS", "LINES"):
        if not re.fullmatch("[1-9][0-9]{0,8}", os.environ.get(name, "")):
            os.environ.pop(name, None)  # with a size of 0, rich prints nothing
    terminal = sys.stdout.isatty()
    coloured = terminal and not os.environ.get("NO_COLOR")
    return Console(
        file=unfiltered_stream(sys.stdout),
        force_terminal=terminal,
        color_system="auto" if coloured else None,
        width=None if terminal or "COLUMNS" in os.environ else MAIL_COLUMNS,
        markup=False,
        emoji=False,
        highlight=False,
    )


def safe_text(text: str, style: str = "") -> Text:
    """Return text from a user or a daemon, without its control characters."""
    return Text(replace_control_characters(redact.mask_url_passwords(text)), style)


class Bar:
    """A progress bar with the elapsed time and a line of text. It is redrawn in place until `close` removes it."""

    def __init__(self) -> None:
        self._began = time.monotonic()
        self._line = ""
        self._console = make_console()
        self._share: float | None = None
        self._live = Live(self, console=self._console, transient=True, redirect_stdout=False, redirect_stderr=False)

    def show(self, line: str, share: float | None) -> None:
        """`share` is the part of the work that is done, from 0 to 1. With None, the bar only shows activity."""
        self._line = line
        # the work is done only when the bar is gone
        self._share = share and min(share, 0.99)
        if not self._live.is_started:
            self._live.start()
            self._console.show_cursor()  # a signal that ends the program would leave it hidden
        self._live.refresh()

    def close(self) -> None:
        self._live.stop()

    def __rich__(self) -> RenderableType:
        share = self._share
        seconds = int(time.monotonic() - self._began)
        width = max(3, min(BAR_MOST, self._console.width // BAR_SHARE))
        row = Table.grid(padding=(0, 1))
        row.add_column(width=width)
        row.add_column(no_wrap=True)
        row.add_column(overflow="fold")
        row.add_row(
            ProgressBar(None if share is None else 1, share or 0, width, complete_style="green", pulse_style="green"),
            ("" if share is None else f"{int(share * 100):3} % ") + f"{seconds // 60}:{seconds % 60:02}",
            safe_text(self._line),
        )
        return row
