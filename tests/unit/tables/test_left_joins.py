"""Left joins, and joins of REDCap's repeating rows."""

import pytest

from node.tables import TableError, file_source, parse_read_as
from node.tables.ids import find_persons
from node.tables.joins import Choice, join, read_side
from tests.unit.tables.test_joins import stored, values_of

EXPORT = (
    "record_id,redcap_repeat_instrument,redcap_repeat_instance,id,sbp\n"
    "1,,,007,\n1,bp,1,,120\n1,bp,2,,125\n2,,,008,\n2,bp,1,,140\n3,,,,\n3,bp,1,,150\n"
)


@pytest.fixture
def side(tmp_path):
    def read(name, text, *hints):
        (path := tmp_path / f"{name}.csv").write_text(text)
        return read_side(file_source(path), name, "id", parse_read_as(hints))

    return read


def test_left_join_keeps_rows_without_an_id_or_a_date(side, tmp_path):
    left = side("left", "id,day\na,1\na,2\nb,\nb,\n,5\n")
    right = side("right", "id;dose\na;1,50\n;2,25\n")

    table = join(left, right, Choice("day", is_last=True), is_left=True).table

    assert table.select(["id", "day"]).to_pydict() == {"id": ["a", "b", None], "day": [2, None, 5]}
    assert values_of(stored(table, tmp_path), "dose") == [1.5, None, None]


def test_left_join_without_any_match_warns(side):
    result = join(side("left", "id,age\na,1\n"), side("right", "id,code\nb,007\n"), is_left=True)

    assert result.table.to_pylist() == [{"id": "a", "age": 1, "code": None}]
    assert result.notes[0].startswith("WARNING: no id in id of left")


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(("hints", "expected"), [((), [None, 120, 125]), (("form=bp",), [120, 125])])
def test_repeating_rows_join_through_their_record(side, tmp_path, order, hints, expected):
    sides = [side("export", EXPORT, *hints), side("labs", "id,ldl\n007,3\n009,4\n")]

    table = join(*sides[::order]).table

    assert table["sbp"].to_pylist() == expected
    assert set(table["id"].to_pylist()) == {"007"}
    assert find_persons(stored(table, tmp_path), "id", ["007"]).is_listed.all()


def test_record_with_two_ids_is_refused(side):
    with pytest.raises(TableError, match="whose REDCap record has several"):
        side("export", EXPORT + "1,bp,3,009,130\n")
