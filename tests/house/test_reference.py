"""The generated reference pages are current and complete, and the site's sources are prepared correctly."""

import inspect
import json
from collections import Counter

import pytest
from pydantic import BaseModel, Field

from node.api import Member, OperatorClient
from tests.tools.manual import ROOT, client, reference, site
from tests.tools.manual.docstrings import markdown
from tests.tools.manual.fields import fields_table


class Documented(BaseModel):
    count: int = Field(default=3, ge=1)
    """How many. See docs/privacy.md#choose."""
    name: str = Field(alias="for", description="Who.")


class Undocumented(BaseModel):
    count: int


def test_generated_pages_are_current():
    assert reference.stale() == [], "docs/reference is out of date: run `scripts/docs --generate` and commit the result"


def test_edited_missing_and_extra_pages_are_stale(tmp_path):
    reference.write(tmp_path)
    (tmp_path / "commands.md").write_text("edited")
    (tmp_path / "python.md").unlink()
    (tmp_path / "extra.md").write_text("")

    assert reference.stale(tmp_path) == ["commands.md", "extra.md", "python.md"]


def test_every_public_method_of_the_client_is_documented():
    classes = {f"member.{name}": cls for name, cls in client.groups().items()}
    classes |= {"Member": Member, "OperatorClient": OperatorClient}
    methods = {
        f"### {title}.{name}"
        for title, cls in classes.items()
        for name, _ in inspect.getmembers(cls, inspect.isfunction)
        if not name.startswith("_")
    }

    assert len(methods) > 100
    assert methods - set(client.page()) == set()


def test_field_table_has_types_bounds_defaults_and_links():
    assert fields_table(Documented, {}).splitlines()[2:] == [
        "| `count` | integer ≥ 1 | `3` | How many. See [Choose](../privacy.md#choose). |",
        "| `for` | string | required | Who. |",
    ]


def test_field_without_a_description_is_an_error():
    with pytest.raises(LookupError, match=r"Undocumented\.count"):
        fields_table(Undocumented, {})


def test_docstring_sections_and_examples_become_markdown():
    docstring = "Run it.\n\nArgs:\n    job: Its id,\n        or a prefix.\n\nExample::\n\n    run()\n\n    stop()"

    assert (
        markdown(docstring)
        == "Run it.\n\n**Args:**\n\n- `job`: Its id, or a prefix.\n\n```python\nrun()\n\nstop()\n```"
    )


def test_docstring_reference_to_a_missing_heading_is_an_error():
    with pytest.raises(LookupError, match="no such heading"):
        markdown("See docs/privacy.md#nothing.")


def test_index_lists_every_page_once():
    listed = Counter(path for pages in site.navigation(ROOT).values() for path in pages.values())
    pages = {path.relative_to(ROOT).as_posix() for path in ROOT.glob("docs/**/*.md") if path.parent.name != "internals"}

    assert {page for page in pages - {site.INDEX} if listed[page] != 1} == set()


def test_site_navigation_follows_the_headings_of_the_index(tmp_path):
    (tmp_path / "docs/internals").mkdir(parents=True)
    (tmp_path / "docs/internals/sync.md").write_text("# Sync")
    (tmp_path / site.INDEX).write_text(
        "# Manual\n[Intro](a.md)\n## Guides\n### Train\n[A](a.md), [B](b/c.md)\n"
        "## Reference\n[D](d.md)\n### Internals\n[E](../node/README.md)\n"
    )

    configuration = json.loads(site.prepare(tmp_path, tmp_path / "build").read_text())

    assert configuration["nav"][2:] == [
        {"Guides": [{"Train": [{"A": "docs/a.md"}, {"B": "docs/b/c.md"}]}]},
        {"Reference": [{"D": "docs/d.md"}, {"Internals": [{"E": "node/README.md"}, "docs/internals/sync.md"]}]},
    ]


def test_site_shows_source_paths_as_text_and_keeps_broken_links(tmp_path):
    (tmp_path / "deploy").mkdir()
    (tmp_path / "docs").mkdir()
    (tmp_path / site.INDEX).write_text("# Manual")
    contents = "[Home](README.md)\n"
    (tmp_path / "README.md").write_text(f"{contents}[files](deploy) [gone](gone.md)\n```sh run\n```\n")

    site.prepare(tmp_path, tmp_path / "build")

    assert (
        tmp_path / "build/pages/README.md"
    ).read_text() == f"{contents}files (`deploy`) [gone](gone.md)\n```sh\n```\n"
