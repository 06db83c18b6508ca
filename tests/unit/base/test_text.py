"""Names and categories may use any script, but nothing that hides text or spoofs a display."""

import json

import pytest

from node.base.ml.ports import LearnerError
from node.learning.spec.job import JobSpec

SCOTLAND = "\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f"


def recipe(name, category):
    content = {
        "label": "ill",
        "columns": [{"kind": "categorical", "name": name, "categories": [category]}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
        "seed": 0,
    }
    return JobSpec.parse(json.dumps(content).encode()).recipe


@pytest.mark.parametrize(
    "text",
    [
        "\u06a9\u062a\u0627\u0628\u200c\u0647\u0627",
        "PDF\u200c\u0647\u0627",
        "\u0d28\u0d4d\u200d",
        "\U0001f469\u200d\u2695\ufe0f",
        "\U0001fa77",
        SCOTLAND,
        "\u6771\u4eac\u3000\u90fd",
    ],
    ids=["persian", "mixed", "malayalam", "joined emoji", "recent emoji", "flag", "ideographic space"],
)
def test_joiners_and_emoji_are_accepted(text):
    (column,) = recipe(text, text).columns

    assert (column.name, column.categories) == (text, (text,))


@pytest.mark.parametrize(
    "character", "\x1b\n\r\x7f\x9b\u00ad\u200b\u200c\u200d\u200f\u2028\u202e\u2066\ufeff\U000e0041", ids=ascii
)
def test_a_hidden_character_is_rejected_and_named_with_its_column(character):
    with pytest.raises(LearnerError, match=f"in column job has U\\+{ord(character):04X}") as raised:
        recipe("job", f"nur{character}se")

    assert str(raised.value).isprintable()


@pytest.mark.parametrize("text", ["a\u200d\u200db", "\u200c", SCOTLAND[:-1] + "\U000e0078\U000e007f", "\u0647\u202e"])
def test_joiners_and_tags_cannot_carry_hidden_text(text):
    with pytest.raises(LearnerError, match="must not contain control characters"):
        recipe(text, "a")
