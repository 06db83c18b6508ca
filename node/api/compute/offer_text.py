"""Describes an offer before it is published."""

from node.api.session import Question
from node.app.text.units import format_duration, format_mb
from node.base.messages import Message
from node.ledger.contracts.resources import Amount, OfferTerms


def offer_question(org: str, terms: OfferTerms, hours: str, *, replaces: bool) -> Question:
    """Ask whether to publish an offer."""
    offer = terms.offer
    mbit_s = terms.bandwidth.total_mbit_s
    rows = (
        ("Cores", str(offer.total.cpu)),
        ("Memory", format_mb(offer.total.memory_mb)),
        ("GPUs", str(offer.total.gpu)),
        ("Disk", format_mb(offer.total.storage_mb)),
        ("Bandwidth", f"{mbit_s} Mbit/s" if mbit_s else Message.of("no limit")),
        ("Offered to", ", ".join(offer.orgs) or Message.of("all members")),
        ("Hours (UTC)", Message.of("the whole day") if offer.from_minute == offer.until_minute else hours),
        ("Longest lease", format_duration(offer.length_ms_max)),
        ("Limit per lease", _limit_text(offer.most, offer.total)),
        ("Bandwidth per lease", f"{terms.bandwidth.lease_mbit_s_max} Mbit/s" if mbit_s else ""),
        ("Limit per member", _limit_text(terms.per_member or offer.total, offer.total)),
    )
    notes = [
        Message.of(
            "These members can then run built-in tasks and the programs that you have allowed on this machine, in the "
            "sandbox."
        )
    ]
    if replaces:
        notes.append(Message.of("This replaces your current offer."))
    words = Message.of("Publish this offer of the machine of {org}?", org=org)
    return Question(rows, "your offer", words=words, notes=tuple(notes), parties=offer.orgs)


def _limit_text(limit: Amount, total: Amount) -> str:
    if limit == total:
        return Message.of("the whole offer")
    return Message.of(
        "{cpu} CPU, {memory} of memory, {gpu} GPU, {storage} of disk",
        cpu=limit.cpu,
        memory=format_mb(limit.memory_mb),
        gpu=limit.gpu,
        storage=format_mb(limit.storage_mb),
    )
