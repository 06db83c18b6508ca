"""Rich objects that print text as it is.

Users and peers choose much of what is printed. By default, Rich would read `[b]` in it as markup and `:smoking:` as an
emoji, and colour what looks like a number or a path. To style text, use `rich.text.Text`.
"""

from typing import TYPE_CHECKING, Any

from rich.console import Console
from rich.table import Column

if TYPE_CHECKING:
    from rich.progress import TextColumn


def plain_console(**options: Any) -> Console:
    """A console that interprets no string, also in its tables. The options are those of `Console`."""
    return Console(markup=False, emoji=False, highlight=False, **options)


def text_column(template: str, column: Column | None = None) -> "TextColumn":
    """A column of a progress bar, which ignores the console's settings. `template` is formatted with `task`."""
    from rich.progress import TextColumn  # slow to import, and most commands show no progress

    return TextColumn(template, markup=False, table_column=column)
