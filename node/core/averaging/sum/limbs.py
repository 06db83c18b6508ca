"""Splits wide integers into limbs, which are summed like any other value of an update and then joined again.

Results are arrays of Python integers, which cannot overflow. Limbs are summed without carries, so sums are exact.
"""

from typing import Any, Final

from numpy.typing import NDArray

LIMB_BITS: Final = 21


def split(numbers: NDArray[Any], count: int) -> list[NDArray[Any]]:
    """Limbs, least significant first; the last one has the sign."""
    numbers = numbers.astype(object)
    low = [(numbers >> LIMB_BITS * at) & ((1 << LIMB_BITS) - 1) for at in range(count - 1)]
    return [*low, numbers >> LIMB_BITS * (count - 1)]


def split_balanced(numbers: NDArray[Any], count: int) -> list[NDArray[Any]]:
    """Limbs that each have a sign. With `split`, the sum of the last limbs would count the negative numbers."""
    half = 1 << LIMB_BITS - 1
    *low, top = split(numbers.astype(object) + sum(half << LIMB_BITS * at for at in range(count - 1)), count)
    return [*(limb - half for limb in low), top]


def join(limbs: NDArray[Any]) -> Any:
    """The numbers that these limbs, or sums of limbs, stand for."""
    return sum(limb << LIMB_BITS * at for at, limb in enumerate(limbs.astype(object)))
