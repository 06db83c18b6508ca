"""The reasons that the ledger has only as text are recognized, so that the dashboard can translate them."""

import ast
import re

import pytest

from node.api.compute.lease_reasons import LEASE_REFUSALS
from node.engine.tasks.reasons import PROGRAM_NOT_ALLOWED, TASK_ENDINGS, TASK_REFUSALS
from node.web.i18n import Translations, catalogue
from node.web.study_endings import STUDY_ENDINGS, ending
from tests.tools.message_templates import SOURCE

pytestmark = pytest.mark.tier("ci")

REASONS = TASK_ENDINGS | TASK_REFUSALS | LEASE_REFUSALS | STUDY_ENDINGS
WRITERS = (
    *("core/tasks/*.py", "engine/tasks/*.py", "app/tasks/policy.py", "api/resources.py"),
    *("ledger/contracts/tasks/*.py", "ledger/contracts/resources/*.py", "ledger/contracts/studies/methods.py"),
)
ASSEMBLED = (PROGRAM_NOT_ALLOWED, "study-ended-by-refusal", "study-ended-by-withdrawal")
"""These are no single literal in the source."""


def literals(path):
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.JoinedStr):
            yield "".join(part.value if isinstance(part, ast.Constant) else "{}" for part in node.values)
        elif isinstance(node, ast.Constant):
            yield node.value


def test_recognized_reasons_are_those_in_the_source_and_are_translated():
    paths = [path for pattern in WRITERS for path in SOURCE.glob(pattern) if path.name != "reasons.py"]
    written = {text for path in paths for text in literals(path)}

    unwritten = [code for code, text in REASONS.items() if re.sub(r"{\w+}", "{}", text) not in written]

    assert sorted(unwritten) == sorted(ASSEMBLED)
    assert REASONS.keys() <= catalogue("zh", "messages").keys()


def test_ending_is_translated_but_a_members_own_words_are_not():
    chinese = Translations("zh").message(ending("its study ended (north withdrew: Cancel)"))

    assert re.findall("[A-Za-z]+", chinese) == ["north", "Cancel"]
