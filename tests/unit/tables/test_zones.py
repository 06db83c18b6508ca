"""Times in zones, compared with Python's `datetime`."""

import subprocess
import sys
from datetime import UTC, datetime, timedelta
from importlib import resources
from zoneinfo import ZoneInfo

import numpy as np
import pyarrow as pa
import pytest

from node.tables import TableError
from node.tables.zones import infer_zone, read_times


def year_in(zone, year=2024):
    start = datetime(year, 1, 1, tzinfo=UTC)
    return [(start + timedelta(minutes=50 * step)).astimezone(ZoneInfo(zone)) for step in range(10_000)]


@pytest.mark.parametrize(
    ("zone", "year"), [("Europe/Berlin", 2024), ("Australia/Lord_Howe", 2050), ("America/St_Johns", 1969)]
)
def test_a_named_zone_reads_times_with_and_without_offsets(zone, year):
    times = year_in(zone, year)

    from_utc = read_times(pa.array([time.astimezone(UTC).isoformat() for time in times]), zone)
    naive = read_times(pa.array([time.replace(tzinfo=None) for time in times]), zone)

    assert from_utc.local.tolist() == naive.local.tolist() == [time.replace(tzinfo=UTC).timestamp() for time in times]
    assert from_utc.instants.tolist() == [time.timestamp() for time in times]
    assert naive.instants.tolist() == [time.replace(fold=0).timestamp() for time in times]
    assert naive.later_instants.tolist() == [time.replace(fold=1).timestamp() for time in times]
    assert naive.ambiguous.any()


@pytest.mark.parametrize(
    ("zone", "file_zone", "hours"),
    [
        (None, "", [8, 0, 0]),
        ("none", "", [8, np.nan, np.nan]),
        ("none", "Asia/Shanghai", [8, 8, 8]),
        ("+08:00", "", [np.nan, 8, 8]),
        ("UTC", "", [np.nan, 0, 0]),
        ("UTC", "Asia/Shanghai", [0, 0, 0]),
        ("Asia/Shanghai", "UTC", [16, 8, 8]),
    ],
)
def test_times_of_the_other_sort_are_converted_or_refused(zone, file_zone, hours):
    cells = pa.array(["2024-01-01 08:00", "2024-01-01 08:00+08:00", "2024-01-01T00:00:00Z", None, "XYZ"])

    times = read_times(cells, zone, file_zone)

    np.testing.assert_array_equal(times.local / 3600 % 24, [*hours, np.nan, np.nan])
    assert times.refused.tolist() == [*np.isnan(hours), False, False]
    assert times.invalid.tolist() == [False, False, False, False, True]


def test_the_first_and_last_dates_can_be_converted():
    cells = pa.array(["0001-01-01", "9999-12-31 23:59:59.999999"])

    assert (np.floor(read_times(cells, "Asia/Tokyo").local) % 86_400).tolist() == [0, 86_399]


@pytest.mark.parametrize("zone", ["Europe/Atlantis", "Europe"])
def test_an_unknown_zone_is_an_error(zone):
    with pytest.raises(TableError, match="unknown time zone"):
        read_times(pa.array(["2024-01-01"]), zone)


@pytest.mark.parametrize(
    ("cells", "zone"),
    [
        (["2024-01-01", "2024-01-01 08:00"], "none"),
        (["2024-01-01T08:00Z"], "UTC"),
        ([None, "2024-01-01 08:00-03:30"], "-03:30"),
        (["2024-01-01 08:00-05:00", "2024-07-01 08:00-04:00"], "America/New_York"),
        (["2024-01-01 08:00-05:00", "2024-01-01 08:00+09:00"], "UTC"),
        ([datetime(2024, 1, 1, tzinfo=ZoneInfo("Asia/Tokyo"))], "Asia/Tokyo"),
    ],
)
def test_a_zone_is_inferred_from_the_offsets(cells, zone):
    assert infer_zone(pa.chunked_array([cells]))[0] == zone


@pytest.mark.parametrize(("setup", "offset_s"), [("pass", 3_600), ("sys.modules['tzdata'] = None", 9 * 3_600)])
def test_the_rules_of_the_system_apply_only_without_tzdata(tmp_path, monkeypatch, setup, offset_s):
    # This system's database gives Berlin the rules of Tokyo.
    (tmp_path / "Europe").mkdir()
    (tmp_path / "Europe/Berlin").write_bytes(resources.files("tzdata").joinpath("zoneinfo/Asia/Tokyo").read_bytes())
    monkeypatch.setenv("PYTHONTZPATH", str(tmp_path))
    code = f"import sys, numpy; {setup}; from node.tables.zones import utc_offsets; "
    code += "print(*utc_offsets(numpy.zeros(1), 'Europe/Berlin'))"

    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)

    assert float(result.stdout) == offset_s
