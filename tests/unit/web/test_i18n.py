"""Every text of the dashboard has a translation that takes the same facts."""

import json
import re
from pathlib import Path

import pytest

import node.web
from node.app.jobs import protections

PLACE = Path(node.web.__file__).parent
TEXT = r'"((?:[^"\\]|\\.)+)"'


def english():
    """The texts in templates, the titles of pages, what a person is told, and what waits for one."""
    found = {text for name, text in vars(protections).items() if name.isupper() and isinstance(text, str)}
    found |= set(protections.TOPICS.values())
    for path in PLACE.glob("templates/*.html"):
        found |= {one or other for one, other in re.findall(r"""\b_\(\s*(?:"([^"]+)"|'([^']+)')""", path.read_text())}
    for path in PLACE.glob("*.py"):
        text = path.read_text()
        for call in (
            r"Need\(\s*",
            r'PageData\(\s*"[^"]+",\s*',
            r"notice\(request, [\w.]+, ",
            r'render\(\s*request,\s*"[^"]+",\s*',
        ):
            found |= set(re.findall(call + TEXT, text))
    return found


@pytest.mark.parametrize("language", [path.stem for path in PLACE.glob("languages/*.json")])
def test_every_text_is_translated_with_the_same_facts(language):
    texts = json.loads((PLACE / "languages" / f"{language}.json").read_text("utf-8"))

    missing = english() - texts.keys()
    other = [
        text for text, words in texts.items() if set(re.findall(r"{\w+}", text)) != set(re.findall(r"{\w+}", words))
    ]

    assert not missing
    assert not other
