"""The generated pages in `docs/reference`."""

from functools import cache
from pathlib import Path

from tests.tools.manual import ROOT, client, commands, files, findings

FOLDER = ROOT / "docs" / "reference"
NOTICE = "<!-- Generated from the code by `scripts/docs --generate`. Edit the docstrings, not this file. -->"


@cache
def pages() -> dict[str, str]:
    """The text of each page, by file name."""
    blocks = {
        "commands.md": commands.page(),
        "findings.md": findings.page(),
        "python.md": client.page(),
        **files.pages(),
    }
    return {name: "\n\n".join(filter(None, [NOTICE, *page])) + "\n" for name, page in blocks.items()}


def stale(folder: Path = FOLDER) -> list[str]:
    """The pages that are outdated, missing or no longer generated."""
    wanted, present = pages(), {path.name: path.read_text("utf-8") for path in folder.glob("*.md")}
    return sorted(name for name in wanted | present if wanted.get(name) != present.get(name))


def write(folder: Path = FOLDER) -> None:
    """Replace the folder's pages with the current ones."""
    wanted = pages()
    for path in folder.glob("*.md"):
        path.unlink()
    for name, text in wanted.items():
        (folder / name).write_text(text, "utf-8")
