"""Finding persons by their ids, and copying a table without them."""

import csv
import datetime
import io
import itertools
from decimal import Decimal

import numpy as np
import polars as pl
import pyarrow as pa
import pyreadstat
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pyarrow import parquet

from node.analytics.linkage.normalization import normalize
from node.ledger.contracts.linkages import IdKind
from node.tables import TableError, TableSource, file_source, open_rows, open_writer, parse_read_as
from node.tables.ids import clean_ids, columns_with, find_persons, read_ids
from node.tables.readstat.stored import METADATA_KEY
from node.tables.records import verbatim_records
from node.tables.removal import copy_rows, has_same_rows, vanishing_values

pytestmark = pytest.mark.tier("ci")

BIG = 2**53


def store(kind, pieces):
    content = b"".join(pieces)
    return TableSource("copy", kind, len(content), lambda: io.BytesIO(content))


def without(source, ids, *hints):
    matches = find_persons(source, "id", ids, parse_read_as(hints))
    return copy_rows(source, matches.numbers[~matches.is_listed], parse_read_as(hints), store)


def read(source, *hints, **options):
    rows = open_rows(source, read_as=parse_read_as(hints), **options)
    return [row for batch in rows.batches for row in batch.cells.to_pylist()]


def text(content, kind="csv"):
    return store(kind, [content if isinstance(content, bytes) else content.encode()])


@pytest.mark.parametrize(
    ("cells", "ids", "removed"),
    [
        (["007", "008", "070"], ["7"], ["007"]),
        (["7", "8", "70"], ["007", "unknown-1"], ["7"]),
        (["7", "007", "8", "008"], ["7", "008"], ["7", "008"]),
        (["123.0", "123", " 123 ", "1230"], ["123"], ["123.0", "123", " 123 "]),
        (["123", "124"], ["123.0"], ["123"]),
        (["ab-1", "AB-2", "0"], ["AB-1", "0"], ["ab-1", "0"]),
        (
            [str(BIG), str(BIG + 1), str(10**30 + 1), str(10**30)],
            [str(BIG + 1), str(10**30)],
            [str(BIG + 1), str(10**30)],
        ),
        (["1e+05", "100001"], ["100000"], ["1e+05"]),
    ],
)
def test_ids_match_by_the_rule_for_categories(cells, ids, removed):
    matches = find_persons(text("id,sex\n" + "".join(f"{cell},F\n" for cell in cells)), "ID", ids)

    assert [cell for cell, is_listed in zip(cells, matches.is_listed, strict=True) if is_listed] == removed
    assert matches.found == set(ids) - {"unknown-1"}


def test_similar_and_missing_ids_that_stay_are_reported():
    notes = find_persons(text("id,sex\n7,F\n007,M\n,F\n"), "id", ["7"]).notes

    assert "'007'" in notes[0]
    assert "rows without an id" in notes[1]


@pytest.mark.parametrize(
    "header", ["nr,redcap_repeat_instrument,redcap_repeat_instance", "Record ID,Repeat Instrument,Repeat Instance"]
)
def test_any_field_finds_all_rows_of_a_redcap_record(header):
    export = f"{header},mrn\n1,bp,1,NA\n1,,,007\n1,bp,2,\n01,,,8\n01,bp,1,\n3,,,7\n3,bp,1,\n"

    matches = find_persons(text(export), "MRN", ["007", "7"])

    assert matches.is_listed.tolist() == [1, 1, 1, 0, 0, 1, 1]
    assert [note for note in matches.notes if "without an id" in note] == []
    assert find_persons(text(export + "4,bp,1,\n,bp,1,\n"), "mrn", ["9"]).notes[-1].endswith("has 2")


def test_another_id_in_a_redcap_record_stays_only_with_a_warning():
    export = "nr,redcap_event_name,mrn\n1,start,7\n1,month,8\n2,start,5\n2,month,6\n2,end,\n"

    matches = find_persons(text(export), "mrn", ["7"])

    assert matches.is_listed.tolist() == [1, 0, 0, 0, 0]
    assert matches.notes[0].endswith("stay unless you list them too: '8'")
    with pytest.raises(TableError, match=r"another: '6'\. If those are the same persons, exclude these ids too"):
        find_persons(text(export), "mrn", ["5"])
    assert find_persons(text(export), "mrn", ["5", "6"]).is_listed.tolist() == [0, 0, 1, 1, 1]


@pytest.mark.parametrize(
    "export",
    ["v,mrn,redcap_event_name\n1,7,start\n2,,end\n", "nr,redcap_event_name,mrn\n,start,7\n1,end,\n"],
    ids=["no record column", "blank record id"],
)
def test_a_redcap_record_whose_other_rows_cannot_be_found_is_refused(export):
    with pytest.raises(TableError, match="name its column record_id"):
        find_persons(text(export), "mrn", ["7"])
    assert not find_persons(text(export), "mrn", ["8"]).is_listed.any()
    assert find_persons(text(export), "redcap_event_name", ["start"]).is_listed.tolist() == [1, 0]


def test_ids_that_may_have_lost_digits_are_rejected(tmp_path):
    parquet.write_table(pa.table({"id": [float(BIG), 1.0]}), tmp_path / "rows.parquet")

    for source in (file_source(tmp_path / "rows.parquet"), text("id,sex\n1.23457E+15,F\n2,M\n")):
        with pytest.raises(TableError, match="lost digits"):
            find_persons(source, "id", ["1"])


@pytest.mark.parametrize(
    "content",
    [
        b"007\n12\n",
        b"\xef\xbb\xbfPatient ID\r\n 007 \r\n\r\n12\r\n007",
        b'"007"\n"12"\n',
        b"007\r12\r",
        b'date;patient_id;note\n2026-01-01;007;"a; b"\n;;\n2026-01-02;12;\n',
        b'"date","patient_id"\n"2026-01-01","007"\n"2026-01-02","12"\n',
        b"Opt-outs\n\npatient_id,year\n007,2025\n12,2026\n",
    ],
)
@pytest.mark.parametrize("name", ["ids.txt", "ids", "ids.list"])
def test_the_list_is_read_in_any_common_form(tmp_path, content, name):
    (tmp_path / name).write_bytes(content)

    assert read_ids(tmp_path / name, "patient_id") == ["007", "12"]


@pytest.mark.parametrize(
    ("content", "error"),
    [
        ("", "no ids"),
        ("id\n", "no ids"),
        ("1,2,3\n", "one id"),
        ("id\n1,2\n", "one id"),
        ("1.23457E+15\n", "lost digits"),
    ],
)
def test_an_unusable_list_is_rejected(tmp_path, content, error):
    (tmp_path / "ids.txt").write_text(content)

    with pytest.raises(TableError, match=error):
        read_ids(tmp_path / "ids.txt", "id")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
@pytest.mark.parametrize("ending", ["\n", "\r\n"])
def test_a_text_file_keeps_its_other_bytes_and_its_size(encoding, ending):
    head, gone = ["id;dose;note", '01;1,50;"two\nlines; ""quoted"""', ""], ['02;2,5;"secret\nnote"']
    tail = ["03;NA;Zürich", '04;4;5" pipe', "05;5,0;x"]
    source = text(ending.join([*head, *gone, *tail, "02;7;again"]).encode(encoding))

    copy = without(source, ["2"], f"fallback-encoding={encoding}")

    assert copy.open().read().decode(encoding).rstrip() == ending.join([*head, *tail])
    assert (copy.kind, copy.size_bytes) == ("csv", source.size_bytes)


def test_json_lines_keep_their_text_and_size():
    lines = [f'{{"id": {BIG + at}, "dose": 1.{at}0, "ok": null}}' for at in range(4)]
    source = text("\n".join(lines) + "\n", "jsonl")

    copy = without(source, [str(BIG + 1)])

    assert [line.rstrip() for line in copy.open().read().decode().splitlines()] == [lines[0], *lines[2:]]
    assert copy.size_bytes == source.size_bytes


def test_dates_keep_their_order_if_only_a_removed_row_showed_it():
    source = text("id,seen,dose\n001,01/02/2024,1.234\n002,25/03/2024,1.5\n003,03/04/2024,2.345\n")

    assert read(without(source, ["2"])) == [
        {"id": "001", "seen": datetime.date(2024, 2, 1), "dose": 1.234},
        {"id": "003", "seen": datetime.date(2024, 4, 3), "dose": 2.345},
    ]


def test_parquet_keeps_its_values_across_row_groups_and_no_trace_of_the_person(tmp_path):
    count = 50
    table = pa.table(
        {
            "id": pa.array([f"person-{at % 25}" for at in range(count)]).dictionary_encode(),
            "key": [BIG + at for at in range(count)],
            "dose": pa.array([at / 10 for at in range(count)], pa.float32()),
            "cost": [Decimal(at) / 100 + Decimal("0.00") for at in range(count)],
            "seen": pa.array(range(count), pa.timestamp("us", "UTC")),
            "tags": [[at, None] for at in range(count)],
            "blob": [bytes([255, at]) for at in range(count)],
        }
    )
    parquet.write_table(table, tmp_path / "rows.parquet", row_group_size=7)
    source = file_source(tmp_path / "rows.parquet")

    copy = without(source, ["person-24"])

    stored = parquet.read_table(copy.open(), read_dictionary=["id"])
    assert stored.to_pylist() == [row for row in table.to_pylist() if row["id"] != "person-24"]
    assert "person-24" not in stored["id"].combine_chunks().dictionary.to_pylist()
    assert copy.size_bytes == source.size_bytes
    assert (
        vanishing_values(source, find_persons(source, "id", ["person-24"]).numbers[[24, 49]], parse_read_as([]))["id"]
        == 1
    )


@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", ["sav", "dta", "sas7bdat", "xpt"])
def test_a_statistical_file_keeps_its_labels_codes_and_dates(tmp_path, kind):
    frame = pl.DataFrame(
        {
            "id": [1.0, 2.0, 3.0, 4.0, 5.0],
            "sex": [1.0, 2.0, 2.0, None, 1.0],
            "dose": [0.1, 2.0, 3.5, None, 1.0],
            "seen": [datetime.date(2024, 1, day) for day in range(1, 6)],
            "city": ["Oslo", "Rome", None, "Lima", "Bern"],
        }
    )
    labels = {"variable_value_labels": {"sex": {1: "Male", 2: "Female"}}} if kind in ("sav", "dta") else {}
    getattr(pyreadstat, f"write_{kind.replace('xpt', 'xport')}")(frame, tmp_path / f"rows.{kind}", **labels)
    source = file_source(tmp_path / f"rows.{kind}")

    copy = without(without(source, ["2"]), ["5"])

    for hints, options in [((), {}), (("codes",), {}), ((), {"columns": ["sex"], "texts": {"sex": ["1", "2"]}})]:
        before = read(source, *hints, **options)
        assert read(copy, *hints, **options) == [before[0], *before[2:4]]
    assert parquet.read_table(copy.open())["sex"].to_pylist() == (["Male", "Female", None] if labels else [1, 2, None])


@pytest.mark.parametrize("header", [b"", b'["sav", []]', b'["csv", [1]]'])
def test_damaged_labels_in_parquet_are_an_error(tmp_path, header):
    parquet.write_table(pa.table({"id": [1]}, metadata={METADATA_KEY: header}), tmp_path / "rows.parquet")

    with pytest.raises(TableError, match="damaged variable labels"):
        read(file_source(tmp_path / "rows.parquet"))


def test_a_workbook_becomes_parquet(tmp_path):
    with open_writer(tmp_path / "rows.xlsx") as writer:
        writer.write(pa.record_batch({"id": ["01", "02", "03"], "dose": [1.234, 2.0, None]}))

    assert read(without(file_source(tmp_path / "rows.xlsx"), ["02"])) == [
        {"id": "01", "dose": 1.234},
        {"id": "03", "dose": None},
    ]


def labelled(tmp_path, labels, kind="dta"):
    """One row for each label, with the codes 1, 2, ... The column `friend` shares the labels."""
    codes = dict(enumerate(labels, 1))
    frame, path = pl.DataFrame({"id": list(codes), "friend": 1}), tmp_path / f"{len(list(tmp_path.iterdir()))}.{kind}"
    getattr(pyreadstat, f"write_{kind}")(frame, path, variable_value_labels={"id": codes, "friend": codes})
    return file_source(path)


@pytest.mark.parametrize("kind", ["sav", "dta"])
@pytest.mark.parametrize("is_copied", [False, True])
def test_ids_are_labels_unless_codes_would_name_other_rows(tmp_path, kind, is_copied):
    source = labelled(tmp_path, ["1", "10", "2", "3", "99"], kind)
    source = without(source, ["99"]) if is_copied else source

    def rows(ids, by=""):
        matches = find_persons(source, "ID", ids, by=by)
        return matches.numbers[matches.is_listed].tolist()

    assert (rows(["1", "10"]), rows(["2"], "labels"), rows(["2"], "codes")) == ([1, 2], [3], [2])
    for id_ in ("2", "4"):
        with pytest.raises(TableError, match="--read-as labels or --read-as codes"):
            rows([id_])


def test_a_later_file_must_keep_the_excluded_codes(tmp_path):
    seen = find_persons(labelled(tmp_path, ["Ann", "Bo", "Cy"]), "id", ["2"], by="codes").seen

    assert find_persons(labelled(tmp_path, ["Al", "Bo"]), "id", ["2"], by="codes", seen=seen).found == {"2"}
    assert find_persons(text("id,x\n1,5\n2,5\n"), "id", ["2"], by="codes", seen=seen).found == {"2"}
    for later in (labelled(tmp_path, ["Ann", "Cy"]), labelled(tmp_path, ["Bo"]), text("id,x\nBo,1\n")):
        with pytest.raises(TableError, match="differently"):
            find_persons(later, "id", ["2"], by="codes", seen=seen)


def test_a_copy_lacks_the_labels_of_removed_rows(tmp_path):
    copy = without(labelled(tmp_path, ["Ann Roe", "Jane Doe", "Cy Poe"]), ["Jane Doe"])

    assert [row["id"] for row in read(copy)] == ["Ann Roe", "Cy Poe"]
    assert b"Jane Doe" not in copy.open().read()


def test_a_copy_lacks_the_metadata_and_dictionaries_of_removed_rows(tmp_path):
    names = pa.array(["Ann Roe", "Zoe Doe"]).dictionary_encode()
    pandas = '{"columns": [], "column_indexes": [], "index_columns": ["id"], "attributes": {"a": "Zoe Doe"}}'
    columns = {"id": [1, 2], "name": names, "aliases": pa.ListArray.from_arrays([0, 1, 2], names)}
    parquet.write_table(pa.table(columns, metadata={"r": "Zoe Doe", "pandas": pandas}), tmp_path / "rows.parquet")

    copy = without(file_source(tmp_path / "rows.parquet"), ["2"])

    stored = parquet.read_table(copy.open())
    assert stored["aliases"].combine_chunks().values.dictionary.to_pylist() == ["Ann Roe"]
    assert stored.schema.pandas_metadata["index_columns"] == ["id"]
    assert b"Zoe Doe" not in copy.open().read()


def test_a_similar_id_stays_in_a_table_without_the_excluded_one():
    seen = find_persons(text("id,x\n7,1\n007,2\n"), "id", ["007"]).seen
    later = text("id,x\n7.0,1\n8,2\n")

    matches = find_persons(later, "id", ["007"], seen=seen)

    assert (matches.found, "'7.0'" in matches.notes[0]) == (set(), True)
    assert find_persons(later, "id", ["007", "7"], seen=seen).found == {"7"}


def test_ids_that_a_spreadsheet_has_escaped_are_reported():
    (note,) = find_persons(text("id,x\n'7,1\n=\"007\",2\n'8,3\n"), "id", ["7"]).notes

    assert note.endswith("""too: '7, ="007\"""")


@pytest.mark.parametrize(
    "spellings",
    [
        ("O'Brien7", "O\N{RIGHT SINGLE QUOTATION MARK}Brien7"),
        ("A-7", "A\N{MINUS SIGN}7"),
        ("007", '="007"', '=" 007 "', '\N{FULLWIDTH EQUALS SIGN}"007"'),
        ("A7", "\N{FULLWIDTH LATIN CAPITAL LETTER A}7", '="A\N{FULLWIDTH DIGIT SEVEN}"'),
        ("100000", "1e+05", "100000.0", '="1e+05"'),
    ],
)
def test_an_id_that_a_linkage_takes_for_the_same_is_excluded_or_named(spellings):
    assert len({normalize(spelling, IdKind.TEXT, parse_read_as(())) for spelling in spellings}) == 1
    for id_, cell in itertools.permutations(spellings, 2):
        matches = find_persons(text(f"id,x\n{cell},1\nOBrian7,2\n"), "id", [id_])

        warnings = [note for note in matches.notes if "resemble" in note]
        if matches.is_listed[0]:
            assert warnings == []
        else:
            assert [warning.rpartition("too: ")[2] for warning in warnings] == [cell]
        assert not matches.is_listed[1]


def test_an_escaped_id_can_be_listed_as_the_warning_spells_it(tmp_path):
    (tmp_path / "ids.txt").write_text('="007"\n')

    matches = find_persons(text('id,x\n="007",1\n008,2\n'), "id", read_ids(tmp_path / "ids.txt", "id"))

    assert matches.is_listed.tolist() == [True, False]


def test_a_name_that_marks_a_missing_value_needs_another_column():
    with pytest.raises(TableError, match="exclude that person by another column"):
        clean_ids(["Na"], "the list")


@pytest.mark.parametrize("title", ["Opt-outs", "Opt-outs, March 2026", "# March; by phone"])
def test_a_title_in_the_list_counts_as_an_id(tmp_path, title):
    (tmp_path / "ids.txt").write_text(f"{title}\nid\n7\n# late, by post\n8\n")

    assert read_ids(tmp_path / "ids.txt", "id") == [title, "7", "# late, by post", "8"]


def test_the_column_with_the_most_ids_is_found():
    source = text("visit,id,sex\n7,007,F\n1,012,M\n")

    assert [columns_with(source, ids, parse_read_as([])) for ids in (["7", "12"], ["99"])] == [["id"], []]


def test_tables_have_the_same_rows_despite_padding(tmp_path):
    hints, copy = parse_read_as([]), without(text("id,x\n1,a\n2,b\n"), ["2"])
    named = without(labelled(tmp_path, ["Ann", "Bo", "Cy"]), ["Bo"])

    assert has_same_rows(text("id,x\n1,a\n"), copy, hints)
    assert not any(has_same_rows(text(f"id,x\n{rows}"), copy, hints) for rows in ("01,a\n", "1,a\n3,c\n"))
    assert has_same_rows(without(labelled(tmp_path, ["Ann", "Bob", "Cy"]), ["Bob"]), named, hints)
    assert not has_same_rows(labelled(tmp_path, ["Ann", "Cy"]), named, hints)


def test_two_spellings_of_an_id_are_one_vanishing_value():
    source = store("csv", [b"id,v\n1e+05,1\n100000,2\nNA,2\n7,1\n"])

    assert vanishing_values(source, np.array([1, 2, 3]), parse_read_as([])) == {"id": 1, "v": 1}


@given(st.lists(st.text('""";,a\u00e9\r\n', max_size=12), max_size=6), st.sampled_from(",;"))
def test_verbatim_records_are_those_of_the_csv_module(pieces, separator):
    lines = io.StringIO("".join(pieces), newline="").readlines()
    reader = csv.reader(lines, delimiter=separator)
    ends = [reader.line_num for _ in reader]

    arrays = verbatim_records((piece.encode() for piece in pieces), separator)

    records = [record.decode() for array in arrays for record in array.to_pylist()]
    assert records == ["".join(lines[start:end]) for start, end in itertools.pairwise([0, *ends])]


@pytest.mark.parametrize("mark", ["\ufeff", ""])
@pytest.mark.parametrize("codec", ["utf-8", "utf-16-le", "utf-16-be", "gb18030"])
def test_a_copy_keeps_the_byte_order_mark_or_its_absence(codec, mark):
    source = store("csv", [f"{mark}id,v\r\n1,a\r\n2,b\r\n3,c".encode(codec)])

    copy = copy_rows(source, np.array([1, 3]), parse_read_as([f"encoding={codec}"]), store)

    assert copy.open().read() == f"{mark}id,v\r\n1,a\r\n3,c\n\n\n\n\n".encode(codec)
