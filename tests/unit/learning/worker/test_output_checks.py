"""The daemon shares all honest statistics, and nothing that has room for more information."""

import hashlib
import json
import random

import pytest

from node.base.ml.ports import LearnerError
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import prepare
from node.learning.spec.recipe import canonical_json
from node.learning.spec.statistics import Scaling, write_blob
from node.learning.worker.output_checks import check_statistics, prepared_model

AGE = {"kind": "numeric", "name": "age", "range": [0, 120]}
TOWN = {"kind": "categorical", "name": "town", "categories": ["south", "north"]}
TABLE = {
    "label": "ill",
    "columns": [AGE, {**TOWN, "open": True}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}
PRIVATE = {**TABLE, "columns": [AGE, TOWN], "privacy": {"epsilon": 1.0, "rounds": 1}}
NO_COLUMNS = {**TABLE, "columns": [], "model": {"kind": "program", "source": "pass"}}
TOWNS = {"town": {"south": 5, "north": 5}}
HONEST = write_blob({"age": list(range(30))}, TOWNS, {"town": ("east",)})
EMPTY = write_blob({}, {})


def age(mean, spread):
    return {"numeric": {"age": {"mean": mean, "spread": spread}}}


def test_honest_statistics_of_any_magnitude_are_accepted():
    rng = random.Random(0)
    for _ in range(2000):
        centre = rng.choice([-1, 0, 1]) * 10 ** rng.uniform(-35, 29)
        spread = rng.choice([abs(centre) * 10 ** rng.uniform(-13, -11), 10 ** rng.uniform(-32, 28)])
        values = [rng.gauss(centre, spread) for _ in range(rng.randrange(8, 20))]
        counts = {"town": {"south": rng.randrange(10), "north": rng.randrange(10)}}

        check_statistics(canonical_json(TABLE), write_blob({"age": values}, counts))


@pytest.mark.parametrize(
    "changes",
    [
        age(14.57, 8.0),
        age(14.0, 8.57),
        age(57.0, 0.0),
        age(-0.0, 8.0),
        age(0.0, -0.0),
        age(57.123456789, 2.0**-60),
        age(0.0, 2.0**-1074),
        {"numeric": {"salary": {"mean": 0.0, "spread": 0.0}}},
        {"categories": {"town": ["south", "north", "north"]}},
        {"categories": {"town": ["north", "south"]}},
        {"categories": {"town": ["secret"]}},
        {"categories": {}},
        {"additions": {"town": []}},
        {"other": "secret"},
    ],
    ids=str,
)
def test_statistics_with_room_for_more_information_are_refused(changes):
    check_statistics(canonical_json(TABLE), HONEST)

    with pytest.raises(LearnerError, match="Refusing to share"):
        check_statistics(canonical_json(TABLE), canonical_json(json.loads(HONEST) | changes))


@pytest.mark.parametrize("recipe", [PRIVATE, NO_COLUMNS])
@pytest.mark.parametrize("blob", [b"", EMPTY + b" ", write_blob({"age": list(range(30))}, TOWNS)])
def test_a_private_job_or_one_without_columns_sends_exactly_the_empty_message(recipe, blob):
    check_statistics(canonical_json(recipe), EMPTY)

    with pytest.raises(LearnerError, match="Refusing to share"):
        check_statistics(canonical_json(recipe), blob)


def test_a_numeric_label_has_statistics_even_without_columns():
    check_statistics(canonical_json({**NO_COLUMNS, "label": AGE}), write_blob({"age": list(range(30))}, {}))


@pytest.mark.parametrize(
    "header",
    [
        # Multiplying millions of dimensions would block the daemon for minutes.
        {"weight": {"dtype": "F32", "shape": [1] * 65, "data_offsets": [0, 4]}},
        {"weight": {"dtype": "F32", "shape": [1], "data_offsets": [0, 4]}, "__metadata__": 5},
    ],
)
def test_a_hostile_start_file_is_refused(header):
    encoded = canonical_json(header)
    start = len(encoded).to_bytes(8, "little") + encoded + bytes(4)
    recipe = {**NO_COLUMNS, "start": {"sha256": hashlib.sha256(start).hexdigest(), "values": 1}}

    with pytest.raises(LearnerError, match=r"dimensions|metadata"):
        prepared_model(canonical_json(recipe), {"a": EMPTY}, start)


def test_a_preprocessing_has_a_limited_number_of_dimensions():
    recipe = JobSpec.parse(canonical_json({**NO_COLUMNS, "start": {"sha256": "0" * 64, "values": 1}})).recipe

    with pytest.raises(LearnerError, match="at most 64 dimensions"):
        prepare(recipe, Scaling({}, {}), (("weight", (1,) * 65),))
