"""Each guarantee in the threat model's table names a test, and every test that the page names exists."""

import re

from tests.tools import ROOT

PAGE = ROOT / "docs" / "threat-model.md"
TEST_LINK = re.compile(r"\[`(test_\w+)`\]\(\.\./(tests/[\w/]+\.py)\)")


def defines(path, name):
    file = ROOT / path
    return file.is_file() and re.search(rf"^(async )?def {name}\(", file.read_text(), re.MULTILINE) is not None


def test_every_named_test_exists():
    text = PAGE.read_text()

    missing = [f"{path}::{name}" for name, path in TEST_LINK.findall(text) if not defines(path, name)]
    without_link = re.findall(r"\btest_\w+", TEST_LINK.sub("", text))

    assert missing == []
    assert without_link == []


def test_every_guarantee_names_a_test():
    lines = PAGE.read_text().splitlines()
    start = lines.index("| **Holds even if all other members collude** | |")
    end = lines.index("| **Not protected** | |")

    without_test = [row for row in lines[start + 1 : end] if not TEST_LINK.search(row)]

    assert without_test == ["| **Needs honest participants** | |"]
