"""What an owner is shown of an amendment."""

from node.api.study_text import changes
from tests.tools.site_tables import NUMERIC, plan_of


def test_amendment_shows_a_moved_inner_cut_and_the_earlier_k():
    old, new = (plan_of({"age": NUMERIC | {"cuts": (20.0, cut, 80.0)}}) for cut in (50.0, 51.0))

    assert changes(old, new.model_copy(update={"k": 3})) == [
        ("k", "3 (was: 5)"),
        ("cuts of age", "adds '51'; removes '50'"),
    ]
