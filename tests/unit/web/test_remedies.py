"""The options that an error suggests become choices."""

import pytest

from node.analytics.data.choices import option
from node.web.remedies import CHOICES, remedies_in


@pytest.mark.parametrize("column", ["weight", "Body weight (kg)", "patient's", "体重", "a.b", "x --omit y", "<b>"])
def test_a_suggested_option_keeps_its_column(column):
    message = f"If it is, pass {option('--missing', column, '-9.5')}. If not, pass {option('--omit', column)}, or not."

    assert set(remedies_in(message)) == {("missing", f"{column}=-9.5"), ("omit", column)}


def test_placeholders_and_the_options_of_other_commands_are_not_offered():
    message = "--missing, --real or --read-as names it: pass --missing COLUMN=CODE, --level a=b or --omit a"

    assert remedies_in(message, CHOICES["jobs.approve"]) == []
