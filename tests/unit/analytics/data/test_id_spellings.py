"""The owner's warning about one id that is written in several ways."""

import pytest

from node.analytics.data.reading import read_rows
from node.analytics.spec.plan import Plan
from node.tables import file_source

PLAN = {"disclosure": "exact", "columns": {"id": {"kind": "numeric", "identifier": True}}, "cohorts": {"all": {}}}


@pytest.mark.parametrize(
    ("ids", "warning"),
    [
        (["003", "3.0", "004", "4"], "'003' and '3.0' count as different persons (2 in all)"),
        (["p1", "P1", "p2"], "'P1' and 'p1' count as different persons (1 in all)"),
        (["003", "003", "030", "300"], None),
        (["a-1", "a1", "1.1", "11"], None),
    ],
)
def test_owner_is_warned_of_ids_that_may_be_the_same(tmp_path, ids, warning):
    path = tmp_path / "visits.csv"
    path.write_text("id,x\n" + "".join(f"{each},1\n" for each in ids))

    notes = read_rows(file_source(path), Plan.model_validate(PLAN)).notes

    found = [note for note in notes if "different persons" in note]
    assert len(found) == (warning is not None)
    assert all(warning in note for note in found)
