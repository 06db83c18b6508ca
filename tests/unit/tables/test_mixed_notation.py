"""Decimal commas change only the cells that are numbers written as text."""

import json

import numpy as np
import pyarrow as pa
import pytest
from openpyxl import Workbook

from node.edge.databases.columns import ResultColumn
from node.edge.databases.values import as_batch
from node.tables import file_source, open_rows, parse_read_as
from node.tables.notation import FormatDetector
from node.tables.raw import Batch
from node.tables.read_as import AUTO_DETECT

ROWS = [(2.233, "2,5"), (1.595, "7,5"), ("n/a", "2,5"), (4.771, "7,5")]


def read(path, *hints):
    batches = open_rows(file_source(path), read_as=parse_read_as(hints)).batches
    return pa.Table.from_batches([batch.cells for batch in batches]).to_pydict()


def write(folder, kind):
    if kind == "jsonl":
        (folder / "rows.jsonl").write_text("".join(json.dumps({"ratio": a, "dose": b}) + "\n" for a, b in ROWS))
    else:
        book = Workbook()
        for row in [("ratio", "dose"), *ROWS]:
            book.active.append(row)
        book.save(folder / "rows.xlsx")
    return folder / f"rows.{kind}"


@pytest.mark.parametrize("hints", [(), ("decimal-comma",)])
@pytest.mark.parametrize("kind", ["xlsx", "jsonl"])
def test_stored_numbers_keep_their_value_beside_decimal_commas(tmp_path, kind, hints):
    assert read(write(tmp_path, kind), *hints) == {
        "ratio": ["2.233", "1.595", None, "4.771"],
        "dose": ["2.5", "7.5", "2.5", "7.5"],
    }


def test_a_database_column_of_numbers_and_text_is_not_ambiguous(tmp_path):
    ratios, doses = as_batch([ResultColumn("ratio"), ResultColumn("dose")], [list(row) for row in ROWS])
    lines = [f"{ratio};{dose}\n" for ratio, dose in zip(ratios.to_pylist(), doses.to_pylist(), strict=True)]
    (tmp_path / "rows.csv").write_text("".join(["ratio;dose\n", *lines]))

    assert [float(text) for text in read(tmp_path / "rows.csv")["ratio"] if text] == [2.233, 1.595, 4.771]


@pytest.mark.parametrize(("hint", "first"), [("decimal-comma", "1234"), ("decimal-point", "1.234")])
def test_a_hint_resolves_a_column_with_both_decimal_marks(tmp_path, hint, first):
    (tmp_path / "rows.csv").write_text("x;y\n1.234;a\n1,5;b\n2.5;c\n")

    assert read(tmp_path / "rows.csv", hint)["x"][0] == first


def test_lists_of_codes_stay_as_they_are(tmp_path):
    cells = ["1", "2", "1,2", "12", "1,2,3,4"]
    (tmp_path / "rows.csv").write_text("".join(["x;y\n", *(f"{cell};a\n" for cell in cells)]))

    assert read(tmp_path / "rows.csv")["x"] == cells


@pytest.mark.parametrize(
    "cell",
    [
        "7",
        "007",
        "-1.50",
        "1,234",
        "1 234,5",
        "1e5",
        " 7",
        "7\t",
        "7\n",
        "NA",
        "TRUE",
        "31.01.2024",
        "jan 3, 2024",
        "x",
    ],
)
def test_few_cells_have_the_notation_of_many(cell):
    def notation(count):
        detector = FormatDetector(["a"])
        cells = pa.record_batch({"a": pa.array([None, *[cell] * count], pa.string())})
        detector.update(Batch(np.arange(1, count + 2), cells, (), 0))
        return detector.notations(AUTO_DETECT, {})["a"]

    assert notation(2) == notation(20)
