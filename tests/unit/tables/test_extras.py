"""What a file holds besides the table that the reader shows."""

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import parquet

from node.app.consent.entries.contents import contents_of
from node.edge.vault import open_source
from node.tables.extras import INDEX, OTHER_LINES

AGES = list(range(30, 330))


def contents(path):
    source = open_source(path)
    return contents_of(source.kind, source.columns, source.extras)


def with_index(index):
    return ",age,claims\n" + "".join(f"{key},{age},{age % 3}\n" for key, age in zip(index, AGES, strict=True))


PLAIN = "age,claims\n" + "".join(f"{age},{age % 3}\n" for age in AGES)


@pytest.mark.parametrize(
    ("text", "extras"),
    [
        (PLAIN, ()),
        ("sep=,\n" + PLAIN + "\n\n", ()),
        (with_index(range(300)), ()),
        (with_index(range(1, 301)), ()),
        (with_index(range(90210000, 90210300)), (INDEX,)),
        (with_index([*range(299), "Smith"]), (INDEX,)),
        ("Claims of the Smith family\n\n" + PLAIN, (OTHER_LINES,)),
        (PLAIN + ",\nThe last row is Mrs Smith,\n", (OTHER_LINES,)),
    ],
    ids=["plain", "separator", "pandas", "R", "customer numbers", "late name", "title", "footnote"],
)
def test_text_file(tmp_path, text, extras):
    (tmp_path / "rows.csv").write_text(text)

    assert contents(tmp_path / "rows.csv") == ("age", "claims", *extras)


@pytest.mark.parametrize(
    ("columns", "metadata", "further"),
    [
        ({}, {"pandas": "{}"}, ()),
        ({"__index_level_0__": [0, 1]}, {}, ()),
        ({"__index_level_0__": ["Smith", "Jones"]}, {}, (INDEX,)),
        ({}, {"PANDAS_ATTRS": '{"patient": "Smith"}'}, ("(metadata PANDAS_ATTRS)",)),
        ({"tags": [["a"], []]}, {}, ("tags",)),
        (
            {"home": [{"zip": 1, "owner": {"name": "Smith"}, "since, about": 2}] * 2},
            {},
            ("home", "home.zip", "home.owner", "home.owner.name", "home.since, about"),
        ),
        ({"visits": [[{"day": 1}], []]}, {}, ("visits", "visits.day")),
    ],
    ids=["layout", "row numbers", "names", "attributes", "list", "struct", "list of structs"],
)
def test_parquet_file(tmp_path, columns, metadata, further):
    parquet.write_table(pa.table({"age": [40, 50], **columns}, metadata=metadata), tmp_path / "rows.parquet")

    assert contents(tmp_path / "rows.parquet") == ("age", *further)


def test_fields_of_a_structured_array(tmp_path):
    np.savez(tmp_path / "rows.npz", people=np.zeros(2, [("age", "i4"), ("name", "U8")]))

    assert contents(tmp_path / "rows.npz") == ("people", "people.age", "people.name")
