"""Applies the outcomes of the findings about a model's input, before a result is written or returned."""

from collections.abc import Sequence

from node.base.findings.acceptance import accepting, require_accepted, without_stops
from node.learning.data.range_errors import range_acceptances


def checked_notes(notes: Sequence[str], accept_range: Sequence[str] = ()) -> tuple[str, ...]:
    """Raise `FindingError` if a note stops the call. Otherwise, return those that the caller has not accepted."""
    with accepting(range_acceptances(accept_range)):
        require_accepted(notes)
    return tuple(without_stops(notes))
