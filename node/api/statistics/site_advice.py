"""Adds to a site's veto what only the client can say: the message that the owners agree on knows no study's history."""

from collections.abc import Mapping
from typing import Final

from node.analytics.spec.names import option
from node.base.messages import Message

_VETO: Final = "With `site` in the model"
_OWN_CELLS: Final = "or the study requires it."
_SMALL_IN_CELLS: Final = 10
"""With fewer rows than this many cells of k, a centre often has a small cell."""
_COMPARED_MIN: Final = 2


def with_site_advice(reason: str, sizes: Mapping[str, int], k: int, study: str = "STUDY") -> str:
    """A veto is anonymous, and leaving a centre out is permanent. So this names only centres that are clearly small."""
    if _OWN_CELLS in reason:
        return Message(reason, " A site also checks its own cells once its table has been queried with other owners.")
    # A centre with fewer than k rows uses none, so it never vetoes.
    centres = sorted((name for name, rows in sizes.items() if rows >= k), key=lambda name: (sizes[name], name))
    small = [name for name in centres[:-_COMPARED_MIN] if sizes[name] < _SMALL_IN_CELLS * k]
    if not small or not reason.startswith(_VETO):
        return reason
    return Message.of(
        "{reason} The likeliest cause is {sites}. You can drop such a site from the study, but do that last: each "
        "other site then checks its own cells in every query. Have it run `{lepton study allow-without-me elsewhere} "
        "{study}`, and then run: {lepton study amend} {study} {without}",
        reason=reason,
        study=study,
        sites=" or ".join(f"{name} ({sizes[name]:,} rows)" for name in small),
        without=" ".join(option("--without", name) for name in small),
    )
