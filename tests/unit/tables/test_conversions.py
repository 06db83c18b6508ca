"""Declared conversions: what they do to rows, what they refuse, and that a file is written whole or not at all."""

from decimal import Decimal
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import parquet

from node.tables import Converter, TableError, file_source, open_rows, open_writer, read_conversions
from node.tables.conversions import Converted
from node.tables.raw import Batch


def converted(text: str, cells: dict[str, Any], types: dict[str, str] | None = None) -> Converted:
    batch = pa.RecordBatch.from_pydict(cells)
    converter = Converter(read_conversions(text), batch.schema.names, types or {})
    result = converter.convert(Batch(np.arange(1, batch.num_rows + 1), batch, (), 0))
    assert tuple(result.cells.schema.names) == converter.names
    return result


def test_all_steps_in_their_order() -> None:
    text = """
    drop = ["id"]
    [constant]
    hospital = "budapest"
    [column.chol]
    missing = [0, "?"]
    unit = { factor = 38.67, decimals = 0, from = "mmol/l", to = "mg/dl" }
    type = "integer"
    rename = "cholesterol"
    [column.sex]
    map = { m = "Male", f = "Female" }
    """
    cells = {"id": ["1", "2", "3", "4"], "chol": ["5.2", "0.0", "?", "-"], "sex": ["m", "f", "x", None]}
    found = converted(text, cells)
    assert found.cells.to_pydict() == {
        "cholesterol": [201, None, None, None],
        "sex": ["Male", "Female", None, None],
        "hospital": ["budapest"] * 4,
    }
    assert [(m.row, m.column, m.rule, m.value) for m in found.refused] == [
        (4, "chol", "unit", "'-'"),
        (3, "sex", "map", "'x'"),
    ]


@pytest.mark.parametrize(("otherwise", "value"), [("keep", "x"), ("missing", None)])
def test_values_that_a_map_does_not_name(otherwise: str, value: str | None) -> None:
    found = converted(
        f'[column.a]\nmap = {{ "1" = "one", true = "yes" }}\notherwise = "{otherwise}"', {"a": ["1.0", "True", "x"]}
    )
    assert (found.cells.to_pydict(), found.refused) == ({"a": ["one", "yes", value]}, ())


def test_numbers_of_a_parquet_file_are_mapped_and_emptied_by_value() -> None:
    found = converted('[column.a]\nmissing = [-9]\nmap = { 0 = "no", 1 = "yes" }', {"a": [0.0, 1.0, -9.0, None]})
    assert found.cells.to_pydict() == {"a": ["no", "yes", None, None]}
    found = converted("[column.a]\nmissing = [-9]", {"a": [0, -9]})
    assert found.cells.to_pydict() == {"a": [0, None]}


@pytest.mark.parametrize("type_", [pa.decimal128(20, 0), pa.string()])
def test_long_keys_keep_their_last_digits(tmp_path: Path, type_: pa.DataType) -> None:
    keys = [12345678901234567890, 12345678901234567891, 7]
    cells = {"key": pa.array([Decimal(key) for key in keys], pa.decimal128(20, 0)).cast(type_)}
    for ending in ("csv", "jsonl", "parquet"):
        with open_writer(tmp_path / f"keys.{ending}") as writer:
            writer.write(converted("", cells).cells)
        (batch,) = open_rows(file_source(tmp_path / f"keys.{ending}")).batches
        assert [int(key) for key in batch.cells.to_pydict()["key"]] == keys
    assert converted("", cells, {"key": "text"}).cells.to_pydict() == {"key": [str(key) for key in keys]}
    emptied = converted("[column.key]\nmissing = ['12345678901234567891', 7.0]", cells, {"key": "text"})
    assert emptied.cells.to_pydict() == {"key": [str(keys[0]), None, None]}


def test_decimals_are_whole_numbers_where_they_are() -> None:
    texts = ["9007199254740993", "0", "-9.5", "1", "9223372036854775808", None]
    cells = pa.array([text and Decimal(text) for text in texts], pa.decimal128(38, 10))
    assert converted("", {"n": cells}, {"n": "integer"}).cells.to_pydict()["n"] == [2**53 + 1, 0, None, 1, None, None]
    assert converted("", {"n": cells}, {"n": "boolean"}).cells.to_pydict()["n"] == [None, False, None, True, None, None]
    assert converted("", {"n": cells}, {"n": "number"}).cells.to_pydict()["n"][2] == -9.5


def test_fahrenheit_to_celsius() -> None:
    found = converted(
        "[column.t]\nunit = { factor = 0.5555555555555556, offset = -17.77777777777778, decimals = 3 }",
        {"t": ["212", "32"]},
    )
    assert found.cells.to_pydict() == {"t": [100.0, 0.0]}


def test_a_schemas_types_are_given_to_the_new_names() -> None:
    found = converted(
        '[column.a]\nrename = "b"\n[constant]\nc = "1"', {"a": ["1.0", "x"]}, {"b": "integer", "c": "number"}
    )
    assert found.cells.schema.types == [pa.int64(), pa.float64()]
    assert [(m.row, m.column, m.rule) for m in found.refused] == [(2, "a", "type")]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("[", "not valid TOML"),
        pytest.param("a = " + "[" * 50_000, "limit of 32 levels of nesting", id="deep"),
        pytest.param("a = " + "9" * 5_000, "limit of 1,000 digits", id="long"),
        ('drops = ["a"]', "invalid conversions file: drops"),
        ("[column.a]\nunit = { factor = nan }", "invalid conversions file: column.a.unit.factor"),
        ('[column.a]\nunit = { factor = "2" }', "invalid conversions file: column.a.unit.factor"),
        ('[column.a]\ntype = "int"', "invalid conversions file: column.a.type"),
        ('drop = ["z"]', "no column 'z'"),
        ('[column.a]\nrename = "b"', "duplicate column names: b"),
        ('drop = ["a"]\n[column.a]', "dropped and converted"),
        ('drop = ["a", "b"]', "1 to"),
        ("[constant]\nb = 1", "duplicate column names: b"),
    ],
)
def test_what_cannot_be_applied(text: str, words: str) -> None:
    with pytest.raises(TableError, match=words):
        converted(text, {"a": ["1"], "b": ["2"]})


@pytest.mark.parametrize("ending", ["csv", "parquet", "jsonl"])
def test_what_is_written_is_read_again(tmp_path: Path, ending: str) -> None:
    path = tmp_path / f"out.{ending}"
    batches = [
        pa.RecordBatch.from_pydict({"n": [1, None], "t": ["plain", None], "b": [True, False]}),
        pa.RecordBatch.from_pydict({"n": [3], "t": ['quoted, "and"\nbroken'], "b": [False]}),
    ]
    write(path, *batches)
    rows = [row for batch in open_rows(file_source(path)).batches for row in batch.cells.to_pylist()]
    wanted = [row for batch in batches for row in batch.to_pylist()]
    if ending != "parquet":
        wanted = [
            {name: None if v is None else v if isinstance(v, str) else str(v).lower() for name, v in row.items()}
            for row in wanted
        ]
    assert rows == wanted
    assert path.stat().st_mode & 0o777 == 0o600


def write(path: Path, *batches: Any) -> None:
    with open_writer(path) as writer:
        for batch in batches:
            writer.write(batch)


@pytest.mark.parametrize("cells", [["x", None, "a,b"], [1, None, 3], [None, None]])
def test_the_gaps_of_a_single_column_stay_rows(tmp_path: Path, cells: list[Any]) -> None:
    write(tmp_path / "one.csv", pa.RecordBatch.from_pydict({"a": pa.array(cells)}))
    found = [
        cell for batch in open_rows(file_source(tmp_path / "one.csv")).batches for cell in batch.cells["a"].to_pylist()
    ]
    assert found == [None if cell is None else str(cell) for cell in cells]


def test_moments_that_python_does_not_have_are_written_and_lists_refused_in_words(tmp_path: Path) -> None:
    moments = pa.RecordBatch.from_pydict({"t": pa.array([1, None], pa.timestamp("ns"))})
    for ending in ("csv", "jsonl"):
        write(tmp_path / f"out.{ending}", moments)
        (batch,) = open_rows(file_source(tmp_path / f"out.{ending}")).batches
        assert batch.cells["t"].to_pylist() == ["1970-01-01 00:00:00.000000001", None]
    with pytest.raises(TableError, match="drop it, or write a Parquet file"):
        write(tmp_path / "lists.csv", pa.RecordBatch.from_pydict({"a": [[1, 2]]}))


def test_a_failed_writing_leaves_nothing_and_an_existing_file_is_kept(tmp_path: Path) -> None:
    path = tmp_path / "out.parquet"
    batch, other = (pa.RecordBatch.from_pydict({name: [1]}) for name in ("n", "m"))
    with pytest.raises(ValueError, match="schema"):
        write(path, batch, other)
    assert list(tmp_path.iterdir()) == []
    parquet.write_table(pa.table({"n": [1]}), path)
    with pytest.raises(TableError, match="already exists"):
        write(path, batch)
    assert parquet.read_table(path).num_rows == 1


def test_a_key_that_is_none_is_said_to_be_none_with_its_place():
    with pytest.raises(TableError, match=r"column\.sex\.categories: there is no such key here"):
        read_conversions('[column.sex]\ncategories = { m = "Male" }')
