"""Every form either asks before it acts, or is declared harmless."""

import pytest

from node.api import InvalidArgument
from node.app.operations.table import OPERATIONS, form_actions
from node.web import confirmations
from node.web.confirmations import ASKED_ELSEWHERE, HARMLESS, OPTIONS, SUBJECTS, WORDS
from node.web.fields import LABELS, validated
from node.web.i18n import Translations, catalogue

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
    texts |= {*confirmations.FETCH_NEWER, *confirmations.FETCH_SOURCES, confirmations.IRREVERSIBLE}

    assert texts - catalogue("zh", "texts").keys() == set()


def test_an_error_names_a_field_by_its_label():
    with pytest.raises(InvalidArgument) as refusal:
        validated("jobs.refuse", {"job": "ab12"})

    assert str(refusal.value) == "The field “Reason (visible to all members)” is empty. Fill it in."
    assert catalogue("zh", "texts")[LABELS["why"]] in Translations("zh").message(str(refusal.value))
