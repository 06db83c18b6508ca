"""Draws random values of any type that the codec can write, edge cases among them."""

import dataclasses
import enum
import random
import types
import typing
from collections.abc import Callable, Mapping
from typing import Any

from node.base.codec import encode

ITEMS_MAX = 3
DRAWS_MAX = 50
_NUMBERS = (0, 1, 2, 3, 7, 255, 2**32, 2**63 - 1, -1, -(2**63))
_TEXTS = ("", "a", "ada", "sharing", "data/x", "ä€😀", "x" * 200, "\0")

Known = Mapping[Any, Callable[[random.Random], Any]]
"""How values of certain types are drawn: identifiers that mean something, sizes that fit."""


def draw(hint: Any, known: Known, rng: random.Random) -> Any:
    """One value of the type."""
    if hint in known:
        return known[hint](rng)
    if isinstance(hint, typing.NewType):
        return draw(hint.__supertype__, known, rng)
    if typing.get_origin(hint) in (typing.Union, types.UnionType):
        arm = rng.choice(typing.get_args(hint))
        return None if arm is type(None) else draw(arm, known, rng)
    if typing.get_origin(hint) is tuple:
        return tuple(draw(typing.get_args(hint)[0], known, rng) for _ in range(rng.randrange(ITEMS_MAX)))
    if dataclasses.is_dataclass(hint):
        hints = typing.get_type_hints(hint)
        names = [field.name for field in dataclasses.fields(hint)]
        return typing.cast(Any, hint)(**{name: draw(hints[name], known, rng) for name in names})
    if isinstance(hint, type) and issubclass(hint, enum.IntEnum):
        return rng.choice(list(hint))
    return _SCALARS[hint](rng)


_SCALARS: dict[Any, Callable[[random.Random], Any]] = {
    int: lambda rng: rng.choice(_NUMBERS) if rng.random() < 0.5 else rng.randrange(10_000),
    bytes: lambda rng: rng.randbytes(rng.choice((0, 1, 32, 100))),
    str: lambda rng: rng.choice(_TEXTS),
    bool: lambda rng: rng.random() < 0.5,
}


def forms(hint: Any, known: Known, rng: random.Random, count: int) -> list[bytes]:
    """Byte forms of so many drawn values; some types allow fewer combinations than can be drawn."""
    found: list[bytes] = []
    for _ in range(count * DRAWS_MAX):
        try:
            found.append(encode(draw(hint, known, rng), hint))
        except ValueError:
            continue
        if len(found) == count:
            break
    assert found, f"nothing of {hint} could be drawn"
    return found
