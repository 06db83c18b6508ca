"""Describes a linkage's result, for the command line and the dashboard."""

from node.base.messages import Message
from node.edge.rpc.linkage_shapes import Linkage

_OUTDATED = Message.note(
    "linkage-counts-outdated",
    "These counts are from before an opt-out, so they may include persons whom you have since excluded.",
)


def result_sentences(linkage: Linkage) -> list[str]:
    """What this member has learned; empty until the linkage is done."""
    if (result := linkage["result"]) is None:
        return []
    sizes = Message.note(
        "linkage-list-sizes",
        "Your ids: {ids:,}. The other member's: {peer_ids:,}.",
        ids=result["ids"],
        peer_ids=result["peer_ids"],
    )
    outdated = [_OUTDATED] if result.get("is_outdated") else []
    if result["shared"] is None:
        hidden = Message.note("linkage-result-hidden", "Only {org} learns the result.", org=linkage["proposer"])
        return [sizes, *outdated, hidden]
    shared = Message.note("linkage-shared", "Shared persons: {shared:,}.", shared=result["shared"])
    sentences = [shared, *outdated, sizes]
    if (result["version"] or 0) > 1:
        sentences.append(
            Message.note(
                "linkage-stored-version",
                "Data set: {data}, version {version}. Rows: {rows:,}.",
                data=result["data_set"],
                version=result["version"],
                rows=result["rows"],
            )
        )
    elif result["data_set"] is not None:
        sentences.append(
            Message.note(
                "linkage-stored",
                "New data set: {data}. Rows: {rows:,}.",
                data=result["data_set"],
                rows=result["rows"],
            )
        )
    elif linkage["purpose"] != "count":
        sentences.append(Message.note("linkage-no-rows", "No data set was stored, because it would have no rows."))
    if not result["shared"]:
        sentences.append(
            Message.note(
                "linkage-no-match",
                "If you expected matches, check that both members chose the same identifier, in the same order of "
                "columns, and write it alike. To ignore leading zeros, propose the id as COLUMN:integer.",
            )
        )
    return sentences
