"""A study's state and changes, as the command line and the dashboard show them."""

from typing import Final

from node.base.messages import Message, recognize, without_label
from node.edge.rpc.study_shapes import QuerySummary, StudyComparison, StudySummary

CONSENT_REFUSALS: Final = {
    "study-needs-consent": (
        "The same queries with and without {members} can reveal single rows. "
        "To consent, each must run: lepton study allow-without-me {study}"
    ),
}
"""A contract fixes this wording."""


def study_state(study: StudySummary) -> str:
    """The ledger's state, unless an open study cannot answer queries."""
    if is_blocked(study):
        return "blocked"
    if study["paused"]:
        return "paused"
    return study["state"]


def query_state(query: QuerySummary) -> str:
    """The ledger's state, unless a disclosure rule has stopped the query."""
    if query["state"] == "withheld" or query["rule"] is not None:
        return "blocked"
    return query["state"]


def is_blocked(study: StudySummary) -> bool:
    """Whether suspended or former members stop all queries. A query needs every data owner, and one analyst."""
    blocked = set(study["blocked"])
    if not blocked:
        return False
    return not blocked.isdisjoint(study["owners"]) or blocked.issuperset(study["analysts"])


def consent_refusal(reason: str) -> str:
    """The text of the contract's `consent_needed`, so that it can be translated. An error keeps its own code."""
    return without_label(recognize(reason, CONSENT_REFUSALS))


def change_notes(comparison: StudyComparison) -> list[str]:
    """A note for each change that an amendment makes to an earlier version."""
    study = comparison["study"][:8]
    lead = Message.of("changes since study {study}: ", study=study)
    if comparison["ended"]:
        lead = Message.of("changes since study {study}, which you ended: ", study=study)
    changes: list[str] = [Message(": ").join(change) for change in comparison["changes"]]
    return [lead + change for change in changes or [Message.of("none")]]
