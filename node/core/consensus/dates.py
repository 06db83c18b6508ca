"""Limits how far one block can advance the ledger's time, which never goes back.

The limit applies to what a member signs, not to which blocks are valid. So members need not agree on it.
"""

GAP_DAYS_MAX = 400
GAP_MS_MAX = GAP_DAYS_MAX * 24 * 3_600_000


def needs_confirmation(time_ms: int, *, parent_ms: int, confirmed_ms: int) -> bool:
    """Whether a block's time is too long after both its parent's and the last that the operator has confirmed."""
    return time_ms > max(parent_ms, confirmed_ms) + GAP_MS_MAX
