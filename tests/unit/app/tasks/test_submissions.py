"""What the server does with a remote user's task before an approval, and with the approvals of release 0.7.0."""

import json
import time

import pytest

from node.app.folder.settings import Folder
from node.app.tasks.imports import imported_names
from node.app.tasks.submissions import Submissions

SOURCE = '''
"""import in_docstring"""
import a, b.c as d; import e  # import in_comment
from f import (g,
    h)
from .i import j
from . import k
text = 'it\\'s "import in_string"'
if text: import l, \\
    m
def items():
    yield from n
    import o
'''


def test_imports_are_those_that_the_parser_finds():
    assert imported_names(SOURCE) == {"a", "b.c", "e", "f", "i", "l", "m", "o"}


@pytest.mark.parametrize("unit", ['"', "'''\\", "from ", "from a.", "import ", " "])
def test_hostile_source_takes_linear_time(unit):
    started_s = time.process_time()

    imported_names(unit * ((1 << 18) // len(unit)))

    assert time.process_time() - started_s < 1


def test_approvals_of_an_earlier_release_lapse_and_its_other_submissions_stay(tmp_path):
    root = tmp_path / "tasks" / "submissions"
    for name in ("waiting", "approved"):
        (root / name).mkdir(parents=True)
    (root / "approved" / ("c" * 64)).touch()
    for id_, data in (("a" * 64, []), ("b" * 64, ["ada/rows"])):
        texts = dict.fromkeys(("user", "name", "program", "source", "purpose", "config"), "canary")
        fields = {**texts, "id": id_, "since_ms": 1, "data": data, "own_data": data, "files": {}}
        (root / "waiting" / id_).write_text(json.dumps(fields))
    submissions = Submissions(Folder(tmp_path), lambda: [bytes(range(32))])

    submissions.upgrade()

    assert [(one["id"], one["source"]) for one in submissions.waiting()] == [("a" * 64, "canary")]
    assert [b"canary" in path.read_bytes() for path in root.glob("*/*")] == [False]
