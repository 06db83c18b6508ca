"""Prepares the manual for MkDocs. The pages are written to be read in the repository, so a copy is adapted."""

import json
import posixpath
import re
import shutil
from pathlib import Path
from typing import Any

FENCE = re.compile(r"^```(\w+) (?:run|file=(\S+))$", re.MULTILINE)
"""The marks of blocks that the tests execute."""
LINK = re.compile(r"(?<!!)\[([^\]]+)\]\((?!https?:|#)([^)#]+)(#[^)]*)?\)")
SOURCES = (
    "README.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "docs/**/*.md",
    "docs/**/*.png",
    "docs/**/*.svg",
    "docs/*.ipynb",
    "node/**/*.md",
)
INDEX = "docs/index.md"
STYLE = ".md-grid { max-width: 76rem; } .md-typeset td code { word-break: normal; }"
"""Makes room for the reference tables, and doesn't break the names in them."""


def prepare(root: Path, folder: Path) -> Path:
    """Copy the manual of the checkout `root` into `folder`. Returns the path of its MkDocs configuration."""
    shutil.rmtree(folder / "pages", ignore_errors=True)
    names = {path.relative_to(root).as_posix() for pattern in SOURCES for path in root.glob(pattern)}
    for name in names:
        target = folder / "pages" / name
        target.parent.mkdir(parents=True, exist_ok=True)
        if name.endswith(".md"):
            target.write_text(_adapt(root, name, names), "utf-8")
        else:
            shutil.copyfile(root / name, target)
    (folder / "pages" / "style.css").write_text(STYLE, "utf-8")
    configuration = folder / "mkdocs.yml"
    # JSON is valid YAML.
    configuration.write_text(json.dumps(_configuration(root), indent=2), "utf-8")
    return configuration


def navigation(root: Path) -> dict[tuple[str, ...], dict[str, str]]:
    """The pages that docs/index.md lists: by the headings above them, each title and path from `root`."""
    _, *parts = re.split(r"^(##+) (.+)$", (root / INDEX).read_text("utf-8"), flags=re.MULTILINE)
    sections = {}
    headings: tuple[str, ...] = ()
    for marks, heading, text in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        headings = (*headings[: len(marks) - 2], heading)
        sections[headings] = {title: posixpath.normpath(f"docs/{path}") for title, path, _ in LINK.findall(text)}
    return sections


def _adapt(root: Path, name: str, names: set[str]) -> str:
    def link(found: re.Match[str]) -> str:
        target = posixpath.normpath(posixpath.join(posixpath.dirname(name), found[2]))
        # The site has no source code, so it shows the path. A broken link stays, for MkDocs to report.
        if target in names or not (root / target).exists():
            return found[0]
        return f"`{target}`" if found[1].strip("`") == target else f"{found[1]} (`{target}`)"

    text = LINK.sub(link, (root / name).read_text("utf-8"))
    return FENCE.sub(lambda fence: f"```{fence[1]}" + (f' title="{fence[2]}"' if fence[2] else ""), text)


def _configuration(root: Path) -> dict[str, Any]:
    menus: dict[tuple[str, ...], list[Any]] = {(): [{"Overview": "README.md"}, {"Contents": INDEX}]}
    for headings, pages in navigation(root).items():
        menus[headings] = [{title: path} for title, path in pages.items()]
        menus[headings[:-1]].append({headings[-1]: menus[headings]})
        # The index of the internals lists these, not that of the manual.
        if headings[-1] == "Internals":
            menus[headings] += sorted(path.relative_to(root).as_posix() for path in root.glob("docs/internals/*.md"))
    schemes = (("light", "default"), ("dark", "slate"))
    return {
        "site_name": "Lepton",
        "docs_dir": "pages",
        "site_dir": "site",
        "strict": True,
        "use_directory_urls": False,
        "nav": menus[()],
        "not_in_nav": "/node/*/",
        "validation": dict.fromkeys(("omitted_files", "absolute_links", "unrecognized_links", "anchors"), "warn"),
        "extra_css": ["style.css"],
        "theme": {
            "name": "material",
            # Web fonts would come from another host.
            "font": False,
            "features": ["content.code.copy", "search.highlight", "toc.follow"],
            "palette": [{"media": f"(prefers-color-scheme: {media})", "scheme": scheme} for media, scheme in schemes],
        },
        # Also split at dots, so that `propose` finds `member.jobs.propose`.
        "plugins": [{"search": {"separator": r"[\s\-.,:=\[\]()\"`/]+"}}],
        "markdown_extensions": ["footnotes", "tables", "pymdownx.superfences", {"toc": {"permalink": True}}],
    }
