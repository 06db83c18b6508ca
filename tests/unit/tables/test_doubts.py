"""Notes on files that are valid, but probably not read as their author meant."""

import csv
import tomllib

import pyarrow as pa
import pytest
from openpyxl import Workbook
from pyarrow import parquet

import lepton
from node.app.authoring.drafts.job import JobDraftError, draft_from_rows
from node.base.findings.acceptance import unaccepted
from node.base.messages import is_detail, is_warning
from node.tables import file_source, open_rows, parse_read_as
from node.tables.sum_rows import SMALL_BYTES_MAX
from node.tables.writing import open_writer

pytestmark = pytest.mark.tier("ci")


def notes(path, *read_as, **options):
    return " | ".join(open_rows(file_source(path), read_as=parse_read_as(read_as), **options).notes)


@pytest.mark.parametrize("separator", [",", ";", "\t", "|"])
@pytest.mark.parametrize("end", ["\n", "\r\n"])
@pytest.mark.parametrize(("width", "column"), [(2, 0), (2, 1), (3, 1), (30, 0), (30, 12), (30, 29)])
@pytest.mark.parametrize(("first", "last"), [('"dizzy', 'scar 2"'), ('"screen 12\\""', '"screen 12\\""'), ('"', '"')])
def test_rows_between_two_stray_quotes_are_reported(tmp_path, separator, end, width, column, first, last):
    rows = [[f"c{at}" for at in range(width)], *([str(row)] * width for row in range(1, 40))]
    rows[3][column], rows[6][column] = first, last
    (tmp_path / "rows.csv").write_bytes("".join(separator.join(row) + end for row in rows).encode())

    said = notes(tmp_path / "rows.csv", columns=[f"c{(column + 1) % width}"], only=True)

    assert f"rows may be lost: a quoted cell in row 3, column c{column}, spans 4 lines" in said


@pytest.mark.parametrize("text", ["12 Main St, Apt 4\nSpringfield, IL", "Dear Sir,\n\nyes, 1,000 times\nBye", "a\nb"])
def test_prose_with_line_breaks_gets_no_note(tmp_path, text):
    with (tmp_path / "rows.csv").open("w", newline="") as file:
        csv.writer(file).writerows([["id", "note", "x"], *([row, text, 1] for row in range(5))])

    assert notes(tmp_path / "rows.csv") == ""


def test_a_percent_sign_beside_stored_fractions_is_reported(tmp_path):
    book = Workbook()
    for row in (["rate", "share"], [0.05, "1%"], ["5%", "2 %"], [0.05, "3%"]):
        book.active.append(row)
    book.save(tmp_path / "rows.xlsx")

    said = notes(tmp_path / "rows.xlsx", "unit=%")

    assert said.startswith("WARNING: column rate mixes numbers with different units")
    assert said.endswith("Excel stores 5% as 0.05")
    assert "share" not in said


def test_an_ordinary_export_has_only_details(tmp_path):
    (tmp_path / "rows.csv").write_text(
        '"";day;weight;ticket\n1;13.02.2024;71,5;17\n2;14.02.2024;NA;A/5\n;;;\n3;;8,0;9\n'
    )

    said = open_rows(file_source(tmp_path / "rows.csv")).notes

    assert {note.code for note in said} == {"format-detected", "index-skipped", "read-as-text", "rows-empty"}
    assert all(map(is_detail, said))


@pytest.mark.parametrize(
    ("lines", "code"),
    [
        (["id,cost", "a,10", "b,20", "c,30", "d,60"], "possible-total"),
        (["id,note", '1,"dizzy', "2,ok", '3,scar 2"'], "rows-in-quotes"),
        (["id,weight", "a,70 kg", "b,150"], "units-mixed"),
        (["id,redcap_event_name,x", "1,start_arm_1,5", "1,end_arm_1,7"], "redcap-events"),
    ],
)
def test_what_one_row_can_cause_stops_only_work_that_is_not_private(tmp_path, lines, code):
    (tmp_path / "rows.csv").write_text("\n".join(lines) + "\n")
    source = file_source(tmp_path / "rows.csv")

    plain = open_rows(source, for_analysis=True, read_as=parse_read_as(["unit=kg"])).notes
    private = open_rows(source, for_analysis=True, read_as=parse_read_as(["unit=kg", "cellwise"])).notes

    assert [note.code for note in unaccepted(plain, ())] == [code]
    assert unaccepted(private, ()) == []
    assert [note.code for note in private] == ["redcap-rows-repeat" if "redcap" in code else "doubtful-rows"]


WOMEN = [f"{age},F,{age / 2}" for age in range(40, 50)]
MEN = [f"{age},M,{age / 2}" for age in range(50, 60)]


@pytest.mark.parametrize(
    ("rows", "totals"),
    [
        ([*WOMEN, "445,F Total,222.5", *MEN, "545,M Total,272.5", "990,Grand Total,495"], "11, 22"),
        ([*WOMEN, "445,,222.5", *MEN, "545,,272.5", ",Total,495"], "11, 22"),
        (["445,F,222.5", *WOMEN, "545,M,272.5", *MEN], "1, 12"),
        ([*WOMEN, "445,Total,222.5", *MEN], "11"),
        ([*WOMEN, *MEN, "990,Total,495", "49.5,Average,24.75"], "21"),
        (["990,All,495", *WOMEN, *MEN], "1"),
    ],
    ids=["subtotals", "above a skipped total", "pivot table", "rows added later", "above an average", "first row"],
)
def test_totals_stop_wherever_they_are(tmp_path, rows, totals):
    (tmp_path / "rows.csv").write_text("\n".join(["age,sex,bmi", *rows]))

    (stop,) = unaccepted(open_rows(file_source(tmp_path / "rows.csv")).notes, ())

    assert (stop.code, stop.fields["row"]) == ("possible-total", totals)


@pytest.mark.parametrize("sizes", [[3] * 8, [1, 30, 20], [2, 4, 2, 5, 3]])
def test_subtotals_of_small_groups_stop_with_one_column(tmp_path, sizes):
    amounts, lines = iter(range(101, 1000, 7)), ["store,amount"]
    for store, size in enumerate(sizes):
        sales = [next(amounts) for _ in range(size)]
        lines += [*(f"s{store},{sale}" for sale in sales), f"s{store} Total,{sum(sales)}"]
    (tmp_path / "rows.csv").write_text("\n".join(lines))

    (stop,) = unaccepted(open_rows(file_source(tmp_path / "rows.csv")).notes, ())

    assert stop.fields["row"].startswith(f"{sizes[0] + 1}, ")


@pytest.mark.parametrize("last", ["61,Total hip,30", "610,Total,300"])
def test_a_row_that_is_no_sum_does_not_stop(tmp_path, last):
    (tmp_path / "rows.csv").write_text("\n".join(["age,surgery,days", *WOMEN, *MEN, last]))

    assert unaccepted(open_rows(file_source(tmp_path / "rows.csv")).notes, ()) == []


def test_a_repeating_index_does_not_stop(tmp_path):
    (tmp_path / "rows.csv").write_text("patient,visit\n" + "".join(f"p{at // 3},{at % 3 + 1}\n" for at in range(90)))

    assert unaccepted(open_rows(file_source(tmp_path / "rows.csv")).notes, ()) == []


def test_the_total_of_a_large_table_stops(tmp_path):
    count = SMALL_BYTES_MAX // 100
    rows = [f"{'x' * 100},{at % 7}" for at in range(count)]
    total = sum(at % 7 for at in range(count))
    (tmp_path / "rows.csv").write_text("\n".join(["note,cost", *rows, f"all,{total}"]))

    (stop,) = unaccepted(open_rows(file_source(tmp_path / "rows.csv")).notes, ())

    assert stop.fields["row"] == str(count + 1)


def test_parts_that_differ_stop_only_a_reader_of_that_column(tmp_path):
    parquet.write_table(pa.table({"age": [50]}), tmp_path / "0.parquet")
    parquet.write_table(pa.table({"age": [60], "dose": [2]}), tmp_path / "1.parquet")

    assert "such as 0.parquet, lack dose" in notes(tmp_path, columns=["dose"], only=True)
    assert not any(map(is_warning, open_rows(file_source(tmp_path), columns=["age"], only=True).notes))


def test_two_units_in_one_column_are_reported(tmp_path):
    (tmp_path / "rows.csv").write_text("id,weight\n1,70 kg\n2,150 lb\n")

    assert "column weight mixes numbers with different units" in notes(tmp_path / "rows.csv", "unit=kg", "unit=lb")


def test_empty_text_in_parquet_is_missing_except_under_the_earlier_rule(tmp_path):
    parquet.write_table(pa.table({"sex": ["M", "F", ""], "dose": ["1.5", "", "2.5"]}), tmp_path / "rows.parquet")
    rows = open_rows(file_source(tmp_path / "rows.parquet"))
    earlier = open_rows(file_source(tmp_path / "rows.parquet"), read_as=parse_read_as(["matching=0.4"]))

    assert rows.types == {"sex": "string", "dose": "double"}
    assert next(rows.batches).cells.to_pydict() == {"sex": ["M", "F", None], "dose": ["1.5", None, "2.5"]}
    assert next(rows.reread(["sex"])).cells["sex"].null_count == 1
    assert next(earlier.batches).cells["sex"].to_pylist() == ["M", "F", ""]


@pytest.mark.parametrize(("unit", "ticks"), [("s", 90), ("ms", 90_000), ("us", 90 * 10**6), ("ns", 90 * 10**9)])
def test_durations_in_parquet_are_seconds(tmp_path, unit, ticks):
    parquet.write_table(pa.table({"wait": pa.array([ticks, None], pa.duration(unit))}), tmp_path / "rows.parquet")
    rows = open_rows(file_source(tmp_path / "rows.parquet"))

    assert next(rows.batches).cells.to_pydict() == {"wait": [90.0, None]}
    assert rows.notes == ("the durations in wait are read as seconds",)


def test_a_quote_escaped_with_a_backslash_is_reported(tmp_path):
    (tmp_path / "rows.csv").write_text('id,note\n1,"not \\"fine"\n2,ok\n')
    (tmp_path / "paths.csv").write_text('path,id\n"C:\\",1\n"D:\\",2\n')

    assert "text may be misread" in notes(tmp_path / "rows.csv")
    assert notes(tmp_path / "paths.csv") == ""


def test_a_json_row_with_a_repeated_key_is_unreadable(tmp_path):
    (tmp_path / "rows.jsonl").write_text('{"a": "\\": 1", "b": "10:30"}\n{"a": 1, "b": 2, "a" : 3}\n')

    broken = open_rows(file_source(tmp_path / "rows.jsonl")).broken

    assert (broken.row, broken.reason) == (2, "the same key twice")


def test_integers_that_differ_only_in_leading_zeros_are_reported(tmp_path):
    (tmp_path / "rows.csv").write_text("account,month\n0010,01\n10,10\n,02\n")

    assert notes(tmp_path / "rows.csv").startswith("values in account differ only in leading zeros")


def test_a_named_range_index_of_pandas_is_reported(tmp_path):
    index = '{"index_columns": [{"kind": "range", "name": "loan_id", "start": 1001, "stop": 1002, "step": 1}]}'
    parquet.write_table(pa.table({"x": [1]}, metadata={"pandas": index}), tmp_path / "rows.parquet")

    assert "call reset_index()" in notes(tmp_path / "rows.parquet")


def test_periods_of_pandas_are_reported(tmp_path):
    extension = {"ARROW:extension:name": "pandas.period", "ARROW:extension:metadata": '{"freq": "M"}'}
    schema = pa.schema([pa.field("month", pa.int64(), metadata=extension)])
    parquet.write_table(pa.table({"month": [648]}, schema), tmp_path / "rows.parquet")

    assert notes(tmp_path / "rows.parquet").startswith("the pandas periods in month are read as numbers")


def test_binary_text_is_written_to_json_lines_as_text(tmp_path):
    with open_writer(tmp_path / "rows.jsonl") as writer:
        writer.write(pa.record_batch({"city": ["Zürich".encode()]}))

    assert (tmp_path / "rows.jsonl").read_text("utf-8") == '{"city": "Zürich"}\n'


def test_a_draft_leaves_out_lists_and_binary_data(tmp_path):
    columns = {"y": [0, 1] * 50, "x": [at / 7 for at in range(100)], "raw": [b"a", b"b"] * 50, "tags": [[1], []] * 50}
    parquet.write_table(pa.table(columns), tmp_path / "rows.parquet")

    text = draft_from_rows(tmp_path / "rows.parquet", "y").text(
        source="rows", out="job.toml", name="y", purpose="tests"
    )

    assert [column["name"] for column in tomllib.loads(text)["recipe"]["columns"]] == ["x"]
    assert text.count("it has lists or binary data") == 2
    with pytest.raises(JobDraftError, match="cannot use tags as the label: it has lists"):
        draft_from_rows(tmp_path / "rows.parquet", "tags")


def test_a_first_row_of_detection_limits_is_not_a_row_of_units(tmp_path):
    (tmp_path / "rows.csv").write_text("arm,crp,troponin\nplacebo,<5,< 0.01\n" + "drug,7,0.2\n" * 20)

    assert open_rows(file_source(tmp_path / "rows.csv")).count == 21


def test_a_table_of_all_columns_names_those_that_it_leaves_out(tmp_path):
    (tmp_path / "rows.csv").write_text("seen,age\n" + "".join(f"2024-01-{day:02},{day}\n" for day in range(1, 21)))
    stats = lepton.local_stats(tmp_path / "rows.csv")

    assert "left out 'seen': a date" in str(stats.table1())
    assert "left out" not in str(stats.table1(["age"]))
