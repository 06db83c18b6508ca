"""Numbers of eight or more digits are drafted as dates, codes or amounts."""

from datetime import UTC, datetime, timedelta

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.analytics.data.drafting import draft_plan
from node.analytics.data.reading import read_rows as read_site
from node.app.authoring.drafts.job import JobDraftError, draft_from_rows
from node.app.authoring.files.jobfile import terms_from_file
from node.learning.data.table import read_rows
from node.learning.spec.families import TABULAR, TREES
from node.learning.spec.job import JobSpec
from node.tables import file_source, open_writer
from node.tables.compact_dates import times_of

pytestmark = pytest.mark.tier("ci")

AT = np.arange(300)
SOURCE = np.random.default_rng(0)
TIMES = [datetime(2023, 1, 1, tzinfo=UTC) + timedelta(days=2 * at, seconds=277 * at) for at in AT.tolist()]
FORMATS = [
    *((suffix, pa.int64()) for suffix in ("csv", "parquet", "xlsx", "jsonl")),
    *(("parquet", type_) for type_ in (pa.float64(), pa.string(), pa.decimal128(20, 0))),
]


def written(layout):
    return [int(time.strftime(layout)) for time in TIMES]


def write(folder, name, values, suffix="csv", type_=None):
    cells = pa.array(values) if type_ is None else pa.array(values).cast(type_)
    with open_writer(path := folder / f"rows.{suffix}") as writer:
        writer.write(pa.record_batch({"age": 30 + AT * 11 % 53, "died": AT // 3 % 2, name: cells}))
    return path


def drafted_rows(path, family=TABULAR):
    draft, out = draft_from_rows(path, "died", family=family), path.with_name("job.toml")
    out.write_text(draft.text(source="a", out="b", name="c", purpose="d"))
    recipe = JobSpec.parse(terms_from_file(out).recipe).recipe
    return recipe.columns[-1], read_rows(recipe, path, labelled=True, read_as=draft.read_as)


@pytest.mark.tier("release")
@pytest.mark.parametrize(("suffix", "type_"), FORMATS, ids=str)
@pytest.mark.parametrize(("layout", "step_s"), [("%Y%m%d", 86_400), ("%Y%m%d%H%M", 60), ("%Y%m%d%H%M%S", 1)])
def test_dates_are_drafted_and_read_as_dates(tmp_path, layout, step_s, suffix, type_):
    path = write(tmp_path, "x", written(layout), suffix, type_)

    column, rows = drafted_rows(path)

    assert (column.kind, "hour" in column.parts) == ("date", step_s < 86_400)
    assert rows.numeric["x"].tolist() == [time.timestamp() // step_s * step_s for time in TIMES]
    assert draft_plan(file_source(path)).left_out["x"].startswith("a date")


@given(st.integers(10_000_000, 99_999_998) | st.dates().map(lambda day: day.year * 10_000 + day.month * 100 + day.day))
def test_a_number_is_a_date_if_python_agrees(number):
    try:
        expected = datetime(number // 10_000, number // 100 % 100, number % 100, tzinfo=UTC)
    except ValueError:
        expected = None

    times, invalid = times_of(pa.array([number]))

    assert times[0].as_py() == (expected if number >= 10_000_000 else None)
    assert invalid[0].as_py() != times[0].is_valid


@pytest.mark.parametrize("code", [0, 99_999_999, -9, None])
def test_a_placeholder_among_dates_is_missing(tmp_path, code):
    column, rows = drafted_rows(write(tmp_path, "x", [code] * 40 + written("%Y%m%d")[40:]))

    assert column.kind == "date"
    assert np.isnan(rows.numeric["x"]).tolist() == (AT < 40).tolist()


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ([20240231, *written("%Y%m%d")[1:]], "dates written as YYYYMMDD, but not in 1 cell"),
        (written("%d%m%Y"), "probably dates written as DDMMYYYY"),
        (written("%m%d%Y"), "probably dates written as MMDDYYYY"),
    ],
)
def test_unreadable_dates_are_excluded_with_the_cause(tmp_path, values, reason):
    assert draft_from_rows(write(tmp_path, "x", values), "died").inputs[-1].why_not.startswith(reason)


def test_a_date_is_no_label(tmp_path):
    with pytest.raises(JobDraftError, match="it is a date"):
        draft_from_rows(write(tmp_path, "x", written("%Y%m%d")), "x")


@pytest.mark.tier("release")
@pytest.mark.parametrize(("suffix", "type_"), FORMATS, ids=str)
@pytest.mark.parametrize(
    "codes",
    [
        [84713001, 84713002, 84713003, 85171200, 39269097],
        [4006381333931, 4006381333932, 5901234123457],
        [38341003, 73211009, 195967001, 195967002, 15777000],
    ],
)
def test_codes_stay_distinct(tmp_path, codes, suffix, type_):
    path = write(tmp_path, "x", codes * (300 // len(codes)), suffix, type_)

    column, rows = drafted_rows(path, TREES)

    assert [int(column.categories[code]) for code in rows.codes["x"][: len(codes)]] == codes
    plan = draft_plan(file_source(path)).plan
    levels = read_site(file_source(path), plan).frame.codes["x"][: len(codes)]
    assert [int(plan.columns["x"].levels[level]) for level in levels] == codes


def test_codes_beyond_64_bits_stay_distinct(tmp_path):
    column, _ = drafted_rows(write(tmp_path, "x", [f"8944500102030405060{at % 3}" for at in AT]))

    assert len(column.categories) == 3


def test_a_label_of_codes_has_classes(tmp_path):
    label = draft_from_rows(write(tmp_path, "x", 84713001 + AT % 3), "x").label

    assert label.categories == ("84713001", "84713002", "84713003")


def test_too_many_codes_are_excluded(tmp_path):
    path = write(tmp_path, "x", SOURCE.choice(SOURCE.integers(10**7, 10**8, 150), 300))

    assert draft_from_rows(path, "died").inputs[-1].why_not.startswith("a code, not a quantity")


@pytest.mark.tier("release")
@pytest.mark.parametrize("suffix", ["csv", "parquet"])
@pytest.mark.parametrize(
    ("name", "values"),
    [
        ("x", SOURCE.lognormal(17, 1.5, 300).astype(int)),
        ("x", SOURCE.lognormal(17.3, 0.3, 300).astype(int)),
        ("x", SOURCE.normal(20_200_000, 1_000_000, 300).astype(int)),
        ("x", SOURCE.integers(10, 99, 300) * 1_000_000),
        ("x", SOURCE.choice([1_012_000, 2_012_000, 3_012_000, 5_012_000, 11_012_000], 300)),
        ("x", SOURCE.uniform(1e7, 9e7, 300).round(2)),
        ("x", np.minimum(SOURCE.integers(10**7, 10**8, 300), 75_000_001)),
        ("x", SOURCE.choice(SOURCE.lognormal(18, 2, 20).astype(int), 300)),
        ("revenue", SOURCE.integers(10**7, 10**8, 300)),
        ("loan_amount", SOURCE.integers(20_100_000, 20_250_000, 300)),
        ("state_population", SOURCE.choice([39_538_223, 29_145_505, 21_538_187, 20_201_249], 300)),
    ],
)
def test_amounts_stay_numbers(tmp_path, name, values, suffix):
    path = write(tmp_path, name, values, suffix)

    entry = draft_from_rows(path, "died").inputs[-1]

    assert (entry.kind, entry.why_not) == ("numeric", "")
    assert draft_plan(file_source(path)).plan.columns[name].kind == "numeric"
