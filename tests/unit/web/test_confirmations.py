"""Every form either asks before it acts, or is declared harmless."""

import pytest

from node.app.operations.table import OPERATIONS, form_actions
from node.web import confirmations
from node.web.confirmations import ASKED_ELSEWHERE, HARMLESS, LABELS, OPTIONS, SUBJECTS, WORDS
from node.web.i18n import catalogue

pytestmark = pytest.mark.tier("ci")

ABOUT_THIS_MEMBER = {"resources.lease"}


def test_every_form_is_declared_once():
    assert sorted([*WORDS, *ASKED_ELSEWHERE, *HARMLESS]) == sorted(form_actions())


def test_every_question_names_the_object_of_its_form():
    for action in WORDS.keys() - ABOUT_THIS_MEMBER:
        assert next(iter(OPERATIONS[action].form_fields().required)) in SUBJECTS, action
    assert [action for action, (words, *_) in WORDS.items() if "{name}" not in words] == []


def test_every_question_is_translated():
    texts = {text for sentences in WORDS.values() for text in sentences}
    texts |= {*confirmations.WITHHOLD, *confirmations.UNWORDED, *LABELS.values(), *OPTIONS.values()}

    assert texts - catalogue("zh", "texts").keys() == set()
