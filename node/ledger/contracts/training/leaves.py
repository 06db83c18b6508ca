"""How a model's values are divided into the leaves of its Merkle tree."""

LEAF_VALUES = 256
"""Values in a leaf of a small model: 1 KiB as int32. Very small models don't fill their leaves: see `leaf_width`."""
EXACT_PADDING_SLOTS = 8
"""Random slots in each leaf of an exact job. Without them, unmasked counts could be guessed from their sum's root."""
LEAF_VALUES_MAX = 1 << 14
"""Values in a leaf of a large model, unless the job sets a lower limit."""
LEAVES_EACH_MIN = 64
"""The leaf size doubles until each participant sums at most this many leaves, or the size limit is reached."""


def leaf_values(length: int, participants: int, most: int = LEAF_VALUES) -> int:
    """The number of slots per leaf for a model with `length` values.

    Larger models get larger leaves, because hashing many small leaves is much slower.
    """
    values = LEAF_VALUES
    while values < most and values * participants * LEAVES_EACH_MIN < length:
        values *= 2
    return values


def leaf_width(length: int, participants: int, most: int = LEAF_VALUES, *, exact: bool = False) -> int:
    """How many values of a model with `length` values each leaf contains.

    Small models are spread over one leaf for each participant. If they had a single leaf, the member that sums it would
    see every update in full.
    """
    slots = leaf_values(length, participants, most) - (EXACT_PADDING_SLOTS if exact else 0)
    return min(slots, -(-length // participants))


def leaf_count(length: int, participants: int, most: int = LEAF_VALUES, *, exact: bool = False) -> int:
    """The number of leaves of a model with `length` values."""
    return -(-length // leaf_width(length, participants, most, exact=exact))
