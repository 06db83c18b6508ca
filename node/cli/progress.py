"""Progress bars for work that is measured in bytes, rows or items."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

from rich.progress import (
    BarColumn,
    DownloadColumn,
    MofNCompleteColumn,
    Progress,
    ProgressColumn,
    Task,
    TimeElapsedColumn,
    TransferSpeedColumn,
)
from rich.text import Text

from node.app.text.terminal import text_column
from node.cli.basics import console


class _Speed(TransferSpeedColumn):
    """The transfer speed. Blank if the work finished instantly, where Rich would print a question mark."""

    def render(self, task: Task) -> Text:
        return Text() if task.finished_speed is None and task.speed is None else super().render(task)


def byte_bar(label: str, *, quiet: bool = False) -> AbstractContextManager[Callable[[int, int], None]]:
    """Show a progress bar, unless `quiet`. Yields a callback that takes the bytes done and the total."""
    return _bar(label, (DownloadColumn(), _Speed()), quiet)


def row_bar(label: str, *, quiet: bool = False) -> AbstractContextManager[Callable[[int, int], None]]:
    """Like `byte_bar`, for rows. The total is 0 while it is unknown."""
    return _bar(label, (text_column("{task.completed:,} rows"), TimeElapsedColumn()), quiet, has_total=False)


def item_bar(label: str, *, quiet: bool = False) -> AbstractContextManager[Callable[[int, int], None]]:
    """Like `byte_bar`, for a known number of items."""
    return _bar(label, (MofNCompleteColumn(), TimeElapsedColumn()), quiet)


def progress_display(*columns: ProgressColumn, quiet: bool) -> Progress:
    """A labelled bar that only a terminal shows, and that disappears, so that the result is the first line."""
    is_hidden = quiet or not console.is_terminal
    label = text_column("{task.description}")
    return Progress(label, BarColumn(), *columns, console=console, disable=is_hidden, transient=True)


@contextmanager
def _bar(
    label: str, columns: tuple[ProgressColumn, ...], quiet: bool, *, has_total: bool = True
) -> Iterator[Callable[[int, int], None]]:
    progress = progress_display(*columns, quiet=quiet)
    task = progress.add_task(label, total=None)

    def update(done: int, total: int) -> None:
        # Show the bar only during the work, so that it does not overwrite a prompt before or after it.
        progress.start()
        is_known = has_total or total > 0
        progress.update(task, completed=done, total=total if is_known else None)
        if is_known and done >= total:
            progress.stop()

    try:
        yield update
    finally:
        progress.stop()
