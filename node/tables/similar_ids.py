"""Narrows a column of ids down to those that may be spellings of others, so that Python compares only a few.

An id's skeleton is its lower-case text without ASCII punctuation and blanks, and without zeros at either end. `id_key`,
`loose_id` and `without_point_zero` all keep the skeleton of an ordinary id: one in ASCII, and without an exponent.
"""

from collections.abc import Iterable
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from node.tables.matcher import id_key

_UNUSUAL: Final = r"[^\x00-\x7f]|[eE][+-][0-9]{1,3}\W*$"
_IGNORED: Final = r"[^0-9a-z\x{80}-\x{10ffff}]+"


def may_have_keys(texts: Any, keys: Iterable[Decimal | str]) -> Any:
    """A mask that has at least the texts whose `id_key` or `loose_id` is one of these keys."""
    wanted = _skeletons(_key_texts(keys))
    return pc.or_(pc.is_in(_skeletons(texts), value_set=wanted), pc.match_substring_regex(texts, _UNUSUAL))


def rough_keys(texts: Any) -> Any:
    """A key for each text. It is equal for those with the same `id_key`, and for a few others."""
    is_unusual = pc.match_substring_regex(texts, _UNUSUAL)
    keys = _key_texts(map(id_key, texts.filter(is_unusual).to_pylist()))
    return _skeletons(pc.replace_with_mask(texts, is_unusual, keys.cast(texts.type)))


def _key_texts(keys: Iterable[Decimal | str]) -> Any:
    return pa.array([f"{key:f}" if isinstance(key, Decimal) else key for key in keys], pa.string())


def _skeletons(texts: Any) -> Any:
    letters = pc.ascii_lower(texts)
    if not pc.all(pc.ascii_is_alnum(letters)).as_py():
        letters = pc.replace_substring_regex(letters, _IGNORED, "")
    return pc.ascii_trim(letters, "0")
