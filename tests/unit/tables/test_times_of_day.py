"""A time of day is read in every notation, whatever the other rows have."""

import datetime

import pytest

from node.tables import file_source, open_rows, parse_read_as, typed

pytestmark = pytest.mark.tier("release")

DAYS = ("%Y-%m-%d ", "%Y-%m-%dT", "%Y/%m/%d ", "%d.%m.%Y ", "%d/%m/%Y ", "%d%b%Y:", "%b %d, %Y ")
CLOCKS = ("%H:%M", "%H:%M:%S", "%H:%M:%S.000", "%I:%M %p", "%I:%M:%S %p")
TIMES = ((0, 0), (0, 12), (4, 0), (10, 12), (12, 0), (14, 30), (17, 0))


@pytest.mark.parametrize("day", DAYS)
@pytest.mark.parametrize("clock", CLOCKS)
def test_a_single_timestamp_keeps_its_time(tmp_path, day, clock):
    for hour, minute in TIMES:
        time = datetime.datetime(2024, 6, 6, hour, minute)
        (tmp_path / "rows.tsv").write_text(f"t\tx\n{time.strftime(day + clock)}\t1\n")
        rows = open_rows(file_source(tmp_path / "rows.tsv"), read_as=parse_read_as(["day-first"]))
        cells = next(rows.batches).cells["t"]

        if (hour, minute) == (0, 0):
            assert (rows.types["t"], cells.to_pylist()) == ("date32[day]", ["2024-06-06"])
        else:
            assert rows.types["t"] == "timestamp[s]"
            assert typed("time", cells)[0].to_pylist() == [time.replace(tzinfo=datetime.UTC)]
