"""Arrow's filters keep every id that Python's comparisons would match."""

import numpy as np
import pyarrow as pa
import pytest

from node.tables.loose_ids import loose_id
from node.tables.matcher import cell_texts, id_key, without_point_zero
from node.tables.persons import canonical_id, may_have_ids
from node.tables.similar_ids import may_have_keys, rough_keys

NUMBERS = [
    "0",
    "-0",
    "0.0",
    "7",
    "007",
    "7.0",
    "+7",
    "-7",
    "'-7",
    "70",
    "7e+01",
    "0.7",
    ".70",
    "7e-01",
    "7,000",
    "7000",
]
WORDS = [
    "P7",
    "p7",
    "P-7",
    "P 7",
    "p  7",
    "P_7",
    "P\x017",
    "P\u00ad7",
    "\uff30\uff17",
    "\uff17",
    "ß1",
    "SS1",
    "É",
    "e\u0301",
]
IDS = [*NUMBERS, *WORDS, "-", "1E5"]


@pytest.mark.parametrize("key", [id_key, lambda text: loose_id(without_point_zero(text))])
def test_every_spelling_of_an_id_is_a_candidate(key):
    for id_ in IDS:
        candidates = pa.array(IDS).filter(may_have_keys(pa.array(IDS), [key(id_)])).to_pylist()

        assert {text for text in IDS if key(text) == key(id_)} <= set(candidates)


def test_other_ids_are_no_candidates():
    texts = pa.array(["P-17", "p7", "Q7", "7"])

    assert may_have_keys(texts, [id_key("P7")]).to_pylist() == [False, True, False, False]


def test_all_spellings_of_an_id_have_one_rough_key():
    keys = list(map(id_key, IDS))

    pairs = set(zip(keys, rough_keys(pa.array(IDS)).to_pylist(), strict=True))

    assert len(pairs) == len(set(keys))


@pytest.mark.parametrize(
    "cells",
    [pa.array(IDS[:-2]), pa.array([0, 7, 70]), pa.array([0.0, -0.0, 0.1, float(np.float32(0.1)), 7.0, 1e20, np.inf])],
)
def test_every_cell_with_a_canonical_id_is_a_candidate(cells):
    ids = [canonical_id(text, 0) for text in cell_texts(cells)]
    for id_ in ids:
        candidates = [canonical_id(text, 0) for text in cell_texts(may_have_ids(cells, {id_}))]

        assert candidates.count(id_) == ids.count(id_)
