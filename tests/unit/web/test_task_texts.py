"""The reasons that the ledger has only as text are recognized, so that the dashboard can translate them."""

import ast
import re

import pytest

from node.analytics.queries.dominance import DOMINATED
from node.api.compute.lease_reasons import LEASE_REFUSALS
from node.api.errors import QueryBlocked
from node.app.text.query_text import query_text
from node.app.text.study_text import CONSENT_REFUSALS, consent_refusal
from node.base.messages import Message
from node.engine.tasks.reasons import PROGRAM_NOT_ALLOWED, TASK_ENDINGS, TASK_REFUSALS
from node.ledger.contracts.studies import consent_needed
from node.web.i18n import Translations, catalogue
from node.web.query_advice import ADVICE
from node.web.study_endings import STUDY_ENDINGS, VETOES, ending, with_page_advice
from tests.tools.message_templates import SOURCE

pytestmark = pytest.mark.tier("ci")

REASONS = TASK_ENDINGS | TASK_REFUSALS | LEASE_REFUSALS | STUDY_ENDINGS | VETOES | CONSENT_REFUSALS
WRITERS = (
    *("core/tasks/*.py", "engine/tasks/*.py", "app/tasks/policy.py", "api/resources.py"),
    *("ledger/contracts/tasks/*.py", "ledger/contracts/resources/*.py", "ledger/contracts/studies/methods.py"),
    "ledger/contracts/training/queries.py",
)
ASSEMBLED = (PROGRAM_NOT_ALLOWED, "study-ended-by-refusal", "study-ended-by-withdrawal", *CONSENT_REFUSALS)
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

    assert sorted(unwritten) == sorted((*ASSEMBLED, *VETOES))
    assert REASONS.keys() <= catalogue("zh", "messages").keys()


def test_ending_is_translated_but_a_members_own_words_are_not():
    chinese = Translations("zh").message(ending("its study ended (north withdrew: Cancel)"))

    assert re.findall("[A-Za-z]+", chinese) == ["north", "Cancel"]


def test_a_page_shows_a_query_without_options():
    text = query_text({"kind": "table1", "variables": ["age"], "by": "sex", "cohort": "older"})
    dashed = query_text({"kind": "table1", "variables": ["-age"], "by": "sex"})

    assert text == "table1 age --by sex --cohort older"
    assert Translations("en").message(text) == "table1 age, by: sex, cohort: older"
    assert Translations("en").message(dashed) == "table1 -age, by: sex"


def test_a_page_shows_a_blocked_querys_advice_without_options():
    usual = QueryBlocked("3f9a", "cohort-size", VETOES["veto-cohort-size"].format(cohort="oldest", k=5))
    other = QueryBlocked("3f9a", "invalid-values", "Recode them, or exclude them with --where.")

    chinese = Translations("zh").message(with_page_advice(str(usual)))

    assert re.findall("[a-z-]+", chinese) == ["cohort-size", "oldest"]
    assert Translations("en").message(with_page_advice(str(other))).endswith("exclude them with “Conditions”.")


def test_a_missing_consent_is_translated_but_gets_no_code():
    refusal = consent_refusal(consent_needed(bytes(32), ["north"]))

    assert re.findall("[a-z]+", Translations("zh").message(refusal)) == ["north"]
    assert Message(refusal).code == ""


def test_each_sentence_of_advice_is_in_the_source_and_is_translated():
    texts = [text for path in SOURCE.glob("analytics/**/*.py") for text in literals(path) if isinstance(text, str)]
    written = "\n".join(texts).replace("{--cohort}", "--cohort")
    # These have other fields than the source's literals.
    assembled = {"advice-other-column", "advice-small-crosstab", "advice-cohort-few-events", "advice-group-few-events"}
    assembled.add("advice-count-cohort")

    assert {code for code, text in ADVICE.items() if re.sub(r"{\w+}", "{}", text) not in written} == assembled
    assert ADVICE.keys() <= catalogue("zh", "messages").keys()


@pytest.mark.parametrize(
    ("advice", "names"),
    [
        (DOMINATED, []),
        ("The cohort has fewer than 5 events or censored rows. Choose a larger cohort with --cohort.", []),
        ("The table of a by b has a cell with fewer than 5 rows, and any other cell would reveal it.", ["a", "b"]),
    ],
)
def test_advice_is_translated_sentence_by_sentence(advice, names):
    assert with_page_advice(advice) == advice
    assert re.findall("[A-Za-z]+", Translations("zh").message(with_page_advice(advice))) == names
