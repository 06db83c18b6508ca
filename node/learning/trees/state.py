"""What the members of a tree job share between two sums, and its encoding.

Finished trees stay encoded, so reading and writing a state takes about as long as copying it.
"""

import json
import struct
from dataclasses import dataclass, fields
from functools import lru_cache
from typing import Any, Final

import numpy as np

from node.base.ml.ports import LearnerError
from node.learning.spec.forest import Feature
from node.learning.spec.recipe import canonical_json
from node.learning.trees.edges import BUCKET, Buckets, Float32s
from node.learning.trees.splits import SPLIT, Splits

WEIGHTS_SUM: Final = 0
"""Counts the training rows and categories, and adds up the sample weights."""
LABELS_SUM: Final = 1
"""Adds up the labels, and the weights including class weights. Every later sum has the losses."""

_LENGTH: Final = struct.Struct("<I")
_ARRAYS: Final[dict[str, Any]] = {
    "buckets": BUCKET,
    "edges": "<f4",
    "growing": SPLIT,
    "latest": SPLIT,
    "latest_values": "<f4",
}
_CURVES: Final = ("training_loss", "validation_loss")


@dataclass(frozen=True, slots=True, eq=False)
class State:
    """Nothing in a state depends on how the rows are partitioned, except for the first one's candidate categories."""

    features: tuple[Feature, ...]
    sums: int = 0
    """The number of finished sums."""
    rows: int = 0
    """The number of training rows whose weight is not zero."""
    mean_weight: float = 1.0
    """The mean of the training rows' sample weights."""
    weights: tuple[float, ...] = ()
    """The total weight of the training rows, and that of the validation rows."""
    base: tuple[float, ...] = ()
    buckets: tuple[Buckets, ...] = ()
    """Each feature's, until the edges are known. A categorical feature has none."""
    edges: tuple[Float32s, ...] = ()
    """Each feature's, once boosting has begun. Bin `i + 2` starts at edge `i`."""
    usable: tuple[int, ...] = ()
    """The features that have rows in more than one bin."""
    exponents: tuple[int, ...] = ()
    """The next sum's scale: see `exponents_of`."""
    growing: tuple[Splits, ...] = ()
    """The unfinished trees, in the forest's order."""
    latest: tuple[Splits, ...] = ()
    """The trees that the last sum finished. With these, members update their margins without raw features."""
    latest_values: tuple[Float32s, ...] = ()
    trees: bytes = b""
    """The finished trees, including the inherited ones."""
    settled_bytes: int = 0
    """The length of `trees` without the latest ones."""
    set_members: int = 0
    """The number of categories that go right, over all splits of `trees`."""
    inherited: int = 0
    rounds: int = 0
    """The number of boosting rounds that this job has finished."""
    training_loss: tuple[float, ...] = ()
    validation_loss: tuple[float, ...] = ()

    @property
    def sizes(self) -> list[int]:
        """Each feature's number of bins, including the one for missing values."""
        return [
            len(edges) + 2 if feature.categories is None else len(feature.categories) + 1
            for feature, edges in zip(self.features, self.edges, strict=True)
        ]


_SCALARS: Final = tuple(
    field.name for field in fields(State) if field.name not in ("features", "trees", *_ARRAYS, *_CURVES)
)


def encode_state(state: State) -> bytes:
    """Encode a state as sections, each preceded by its length."""
    header = {name: getattr(state, name) for name in _SCALARS}
    header |= {name: [len(array) for array in getattr(state, name)] for name in _ARRAYS}
    sections = [
        canonical_json(header),
        canonical_json([(feature.column, feature.part, feature.categories) for feature in state.features]),
        state.trees,
        *(np.array(getattr(state, name), "<f8").tobytes() for name in _CURVES),
        *(
            b"".join(np.asarray(array, kind).tobytes() for array in getattr(state, name))
            for name, kind in _ARRAYS.items()
        ),
    ]
    return b"".join(part for section in sections for part in (_LENGTH.pack(len(section)), section))


@lru_cache(maxsize=1)
def decode_state(data: bytes) -> State:
    """Decode a state, which each sum reads several times. Raises `LearnerError` if it is not one.

    The values are not validated: each member computed this state itself, and the ledger has its digest.
    """
    try:
        return _decode(data)
    except (ValueError, TypeError, KeyError, RecursionError, struct.error) as error:
        raise LearnerError("The tree job's state is damaged. Propose the job again.") from error


def _decode(data: bytes) -> State:
    sections, at = [], 0
    for _ in range(3 + len(_CURVES) + len(_ARRAYS)):
        start = at + _LENGTH.size
        at = start + _LENGTH.unpack_from(data, at)[0]
        sections.append(data[start:at])
    if at != len(data):
        raise ValueError("wrong length")
    header, features, trees, *rest = sections
    values: dict[str, Any] = {
        name: tuple(value) if isinstance(value, list) else value for name, value in dict(json.loads(header)).items()
    }
    for name in _CURVES:
        values[name] = tuple(np.frombuffer(rest.pop(0), "<f8").tolist())
    for (name, kind), section in zip(_ARRAYS.items(), rest, strict=True):
        values[name] = tuple(np.split(np.frombuffer(section, kind), np.cumsum(values[name], dtype=np.intp))[:-1])
    return State(features=_decode_features(features), trees=trees, **values)


@lru_cache(maxsize=4)
def _decode_features(data: bytes) -> tuple[Feature, ...]:
    return tuple(
        Feature(column, part, None if names is None else tuple(names)) for column, part, names in json.loads(data)
    )
