"""What an owner is shown of an amendment."""

from node.authoring.files.plan_changes import changes
from tests.tools.site_tables import NUMERIC, plan_of


def test_amendment_shows_a_moved_inner_cut_and_the_earlier_k():
    old, new = (plan_of({"age": NUMERIC | {"cuts": (20.0, cut, 80.0)}}) for cut in (50.0, 51.0))

    assert changes(old, new.model_copy(update={"k": 3})) == [
        ("k", "3 (was: 5)"),
        ("cuts of age", "adds '51'; removes '50'"),
    ]


def test_amendment_shows_every_moved_cut_at_full_precision():
    cuts = tuple(map(float, range(40)))
    moved = (cuts[0], *(cut + 0.5 for cut in cuts[1:-2]), 38.00000000000001, cuts[-1])

    ((_, text),) = changes(*(plan_of({"age": NUMERIC | {"cuts": points}}) for points in (cuts, moved)))

    assert all(f"'{cut}'" in text for cut in moved[1:-1])
