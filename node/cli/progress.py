"""A progress bar for work that is measured in bytes."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rich.progress import BarColumn, DownloadColumn, Progress, Task, TextColumn, TransferSpeedColumn
from rich.text import Text

from node.cli.common import console


class _Speed(TransferSpeedColumn):
    """The transfer speed. Blank if the work finished instantly, where Rich would print a question mark."""

    def render(self, task: Task) -> Text:
        return Text() if task.finished_speed is None and task.speed is None else super().render(task)


@contextmanager
def byte_bar(label: str, *, quiet: bool = False) -> Iterator[Callable[[int, int], None]]:
    """Show a progress bar, unless `quiet`. Yields a callback that takes the bytes done and the total."""
    columns = (TextColumn(label), BarColumn(), DownloadColumn(), _Speed())
    progress = Progress(*columns, console=console, disable=quiet)
    task = progress.add_task("", total=None)

    def update(done: int, total: int) -> None:
        # Show the bar only during the work, so that it does not overwrite a prompt before or after it.
        progress.start()
        progress.update(task, completed=done, total=total)
        if done >= total:
            progress.stop()

    try:
        yield update
    finally:
        progress.stop()
