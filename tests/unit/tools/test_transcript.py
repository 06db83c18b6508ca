"""The comparison of a page's shown output with the real one."""

import pytest

from tests.tools.manual.transcript import Transcript

REAL = "Proposed job 01234567.\naccepted at height 7\n\nauc   0.851\n646 rows\n"


@pytest.mark.parametrize(
    ("shown", "difference"),
    [
        ("Proposed job 3f9a3f9a.\naccepted at height 1\nauc 0.851\n646 rows", None),
        ("...\nauc 0.848\n...", None),
        ("Proposed ...\n...\n646 rows", None),
        ("...\nauc 0.801\n...", "auc 0.801"),
        ("...\n645 rows", "645 rows"),
        ("Proposed study 3f9a3f9a.\n...", "Proposed study 3f9a3f9a."),
        ("Proposed job 3f9a3f9a.\nauc 0.851\n...", "auc 0.851"),
        ("...\n646 rows\n...\nauc 0.851", "auc 0.851"),
        ("...\nauc 0.851", "646 rows"),
        ("", "Proposed job 01234567."),
    ],
)
def test_the_first_difference_is_found(shown, difference):
    assert Transcript(tolerance=0.01).first_difference(shown, REAL) == difference


def test_numbers_are_exact_by_default_and_free_in_varying_lines():
    assert Transcript().first_difference("auc 0.850", "auc 0.851") == "auc 0.850"
    assert Transcript(varying="^round").first_difference("round 20", "round 12") is None


def test_later_commands_get_the_real_id():
    transcript = Transcript()
    transcript.first_difference("Proposed job 3f9a3f9a.\n...", REAL)

    assert transcript.with_real_ids("job watch 3f9a --name face") == "job watch 0123 --name face"
