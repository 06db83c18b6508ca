"""A caller that loads a whole table has it parsed once, and gets the rows that streaming yields."""

from contextvars import copy_context

import pytest

from node.analytics.data.drafting import draft_plan
from node.app.authoring.drafts.job import draft_from_rows
from node.tables import cache, column_names, delimited, encoding, file_source, open_rows, parse_read_as
from node.tables.cache import caching_reads
from node.tables.joins import read_side
from node.tables.xlsx import scan
from node.tables.xlsx.archive import Archive
from tests.tools.workbooks import with_results, write_sheet

HEADER = "patient_id;weight;ward;ill\n"
ROWS = [
    f"{row % 40};{'NA' if row % 9 == 0 else f'{60 + row % 31},5'};{'AB?'[row % 3]};{row % 2}\n" for row in range(200)
]


@pytest.fixture
def path(tmp_path):
    (tmp_path / "rows.csv").write_text("".join([HEADER, *ROWS[:90], ";;;\n", HEADER, *ROWS[90:], "Source: registry\n"]))
    return tmp_path / "rows.csv"


@pytest.mark.parametrize("options", [{}, {"columns": ["Weight"], "only": True}, {"columns": ["absent"], "only": True}])
def test_rows_kept_in_memory_equal_streamed_rows(path, monkeypatch, options):
    monkeypatch.setattr(encoding, "PIECE_BYTES", 256)

    streamed, kept = (list(open_rows(file_source(path), in_memory=keeps, **options).batches) for keeps in (False, True))

    assert len(kept) > 5
    assert sum(len(batch.rows) for batch in kept) == len(ROWS)
    for one, other in zip(streamed, kept, strict=True):
        assert (one.rows.tolist(), one.cells, one.broken) == (other.rows.tolist(), other.cells, other.broken)


@pytest.mark.parametrize(
    "draft", [lambda path: draft_from_rows(path, "ill"), lambda path: draft_plan(file_source(path))]
)
def test_drafting_parses_the_file_once(path, monkeypatch, draft):
    calls, read_csv = [], delimited.csv.read_csv
    monkeypatch.setattr(
        delimited.csv, "read_csv", lambda *args, **options: calls.append(1) or read_csv(*args, **options)
    )

    draft(path)

    assert len(calls) == 1


@pytest.fixture
def parses(monkeypatch):
    """Has an entry for each parsed piece of a CSV file, and for each pass over a sheet's XML."""
    calls, read_csv, elements = [], delimited.csv.read_csv, Archive.elements

    def counted_csv(*args, **options):
        calls.append("csv")
        return read_csv(*args, **options)

    def counted_elements(archive, part):
        if "worksheets/sheet" in part:
            calls.append(part)
        return elements(archive, part)

    monkeypatch.setattr(delimited.csv, "read_csv", counted_csv)
    monkeypatch.setattr(Archive, "elements", counted_elements)
    return calls


@pytest.fixture
def workbook(tmp_path):
    rows = [["id", "weight"], *([f"P{row}", 60.5 + row] for row in range(60)), ["Total", "=SUM(B2:B61)"]]
    path = write_sheet(tmp_path / "rows.xlsx", rows, hidden=[3])
    with_results(path)
    return path


def read(path, *hints):
    rows = open_rows(file_source(path), read_as=parse_read_as(hints))
    return rows.notes, [(batch.rows.tolist(), batch.cells) for batch in rows.batches]


def test_a_join_parses_each_side_once(path, parses):
    side = read_side(file_source(path), "rows", "patient_id", parse_read_as(()))

    assert side.table.num_rows == len(ROWS)
    assert len(parses) == 1


def test_a_command_parses_a_sheet_once_whatever_the_hints(workbook, parses):
    expected = [read(workbook), read(workbook, "visible-rows")]
    parses.clear()

    with caching_reads():
        tables = [read(workbook), read(workbook, "visible-rows"), read(workbook)]

    assert tables == [*expected, expected[0]]
    assert expected[0] != expected[1]
    assert len(parses) == 1


def test_no_rows_outlive_the_command_even_in_a_copy_of_its_context(workbook, parses):
    with caching_reads():
        read(workbook)
        context = copy_context()

    read(workbook)
    context.run(read, workbook)
    context.run(read, workbook)

    assert len(parses) == 4


def test_a_sheet_too_large_to_keep_is_streamed_with_the_same_result(workbook, parses, monkeypatch):
    expected = read(workbook)
    monkeypatch.setattr(scan, "KEPT_TAGS_MAX", 10)
    monkeypatch.setattr(cache, "BYTES_MAX", 10)

    with caching_reads():
        read(workbook)
        parses.clear()
        streamed = read(workbook)

    assert streamed == expected
    assert parses


def test_the_sheets_of_many_workbooks_share_the_limit_of_the_cache(workbook, parses, monkeypatch):
    copies = [workbook.copy(workbook.with_stem(f"copy{number}")) for number in range(4)]
    monkeypatch.setattr(cache, "BYTES_MAX", 30_000)

    with caching_reads():
        for each in copies:
            column_names(file_source(each))
        parses.clear()
        column_names(file_source(copies[0]))
        parses_of_first = len(parses)
        column_names(file_source(copies[-1]))

    assert (parses_of_first, len(parses)) == (0, 1)


def test_a_file_that_is_replaced_during_a_command_is_read_again(path):
    with caching_reads(keeps_all_rows=True):
        before = read(path)
        other = path.with_name("other.csv")
        other.write_text(path.read_text().replace(";A;", ";C;"))
        other.replace(path)
        after = read(path)

    assert after == read(path) != before
