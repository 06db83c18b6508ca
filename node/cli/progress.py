"""A progress bar for work that is measured in bytes."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rich.progress import BarColumn, DownloadColumn, Progress, Task, TextColumn, TransferSpeedColumn
from rich.text import Text

from node.cli.common import console


class _Speed(TransferSpeedColumn):
    """The speed; empty if the work ended at once, for which the library would print a question mark."""

    def render(self, task: Task) -> Text:
        return Text() if task.finished_speed is None and task.speed is None else super().render(task)


@contextmanager
def byte_bar(words: str, *, quiet: bool = False) -> Iterator[Callable[[int, int], None]]:
    """Show a bar, or nothing if `quiet`. Yields a function to call with the bytes done and the total."""
    columns = (TextColumn(words), BarColumn(), DownloadColumn(), _Speed())
    progress = Progress(*columns, console=console, disable=quiet)
    task = progress.add_task("", total=None)

    def tell(done: int, total: int) -> None:
        # Only while the work goes on: a question may come before it or after it, on the same lines of the terminal.
        progress.start()
        progress.update(task, completed=done, total=total)
        if done >= total:
            progress.stop()

    try:
        yield tell
    finally:
        progress.stop()
