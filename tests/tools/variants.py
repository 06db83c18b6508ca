"""Moves single variants of a parametrized test to the release tier."""

from collections.abc import Iterable
from typing import Any

import pytest


def in_release(*values: Any, id: str | None = None) -> Any:
    """One variant that only the release tier runs."""
    return pytest.param(*values, marks=pytest.mark.tier("release"), id=id)


def sample(variants: Iterable[Any], *kept: Any) -> list[Any]:
    """All variants of one parameter. Those in `kept` stay in the test's tier, and the others move."""
    variants = list(variants)
    assert kept
    assert all(variant in variants for variant in kept)
    return [variant if variant in kept else in_release(variant) for variant in variants]
