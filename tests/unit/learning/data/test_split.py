"""Held-out rows and dealt rows: complete, disjoint, stratified, and chosen by the seed."""

import numpy as np
import pyarrow as pa
import pytest

from node.learning.data.split import deal, quarter, write_table
from node.learning.data.table import read_table

LABELS = np.repeat([0, 1], [40, 13])


def test_a_quarter_of_each_label_is_held_out():
    assert np.bincount(LABELS[quarter(LABELS)]).tolist() == [10, 3]


def test_the_seed_chooses_the_rows():
    assert quarter(LABELS, 1).tolist() == quarter(LABELS, 1).tolist() != quarter(LABELS, 2).tolist()


def test_one_class_and_one_row_can_be_split():
    assert (quarter([0] * 8).sum(), quarter([0]).sum()) == (2, 0)


@pytest.mark.parametrize("parts", [1, 2, 3, 7])
def test_dealt_parts_have_the_same_size_and_classes(parts):
    places = deal(LABELS, parts)

    assert np.ptp(np.bincount(places, minlength=parts)) <= 1
    assert np.ptp(np.bincount(places[LABELS == 1], minlength=parts)) <= 1


@pytest.mark.parametrize("name", ["copy.csv", "copy.tsv", "copy.xlsx", "copy.jsonl"])
def test_text_survives_as_it_stood(tmp_path, name):
    (tmp_path / "source.csv").write_text('ill,note\n1,"a, ""b"""\n0,\n1,007\n0,1.50\n')
    source = read_table(tmp_path / "source.csv")

    write_table(source, tmp_path / name)

    assert read_table(tmp_path / name).to_pylist() == source.to_pylist()


def test_parquet_keeps_its_types(tmp_path):
    source = pa.table({"ill": pa.array([1, 0], pa.int8()), "note": pa.array(["x", None])})

    write_table(source, tmp_path / "rows.parquet")

    assert read_table(tmp_path / "rows.parquet") == source
