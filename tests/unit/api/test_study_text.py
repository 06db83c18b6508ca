"""What an owner is shown of a study and its amendments."""

from node.api.study.text import term_rows
from node.app.authoring.files.plan_changes import changes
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


def test_amendment_shows_a_new_time_grid_as_its_steps():
    times = tuple(map(float, [*range(1, 201), *range(202, 501, 2)]))

    rows = dict(changes(*(plan_of({"days": NUMERIC | {"time_grid": grid}}) for grid in ((), times))))

    assert rows["survival times of days"] == "adds 1:200:1, 202:500:2 (each is FROM:TO:STEP)"


def test_a_long_list_of_owners_begins_with_those_that_are_late_or_offline():
    owners = [f"site-{number:02}" for number in range(64)]
    study = dict.fromkeys(("id", "purpose", "reason", "proposer"), "") | {
        **{"state": "proposed", "plan": None, "amends": None, "analysts": [], "kinds": []},
        **{"used": 0, "quota": 1, "expires_ms": 0, "owners": owners, "allow_without": owners},
        **{"blocked": [], "paused": False, "omitted": []},
        "awaited": ["site-40"],
        "sites": {org: {"rows": 10} for org in owners if org != "site-40"},
    }

    rows = dict(term_rows(study, offline=["site-63"]))

    assert (rows["waiting for"], rows["offline"]) == ("site-40", "site-63")
    assert rows["data owners"].startswith("63 of 64 have approved, with 630 rows\nsite-40, site-63 (10 rows), site-00")
    assert "site-00" not in rows["may be left out"]
