"""Splits the variants of a parametrized test between the default run and `scripts/test --long`."""

from collections.abc import Iterable
from typing import Any

import pytest


def long(*values: Any, id: str | None = None) -> Any:
    """One variant that only `--long` runs."""
    return pytest.param(*values, marks=pytest.mark.long, id=id)


def sample(variants: Iterable[Any], *default: Any) -> list[Any]:
    """All variants of one parameter. The default run has those in `default`, and `--long` the others."""
    variants = list(variants)
    assert default
    assert all(variant in variants for variant in default)
    return [variant if variant in default else long(variant) for variant in variants]
