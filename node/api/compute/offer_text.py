"""Describes an offer before it is published."""

from node.api.session import Question
from node.app.text.units import format_duration, format_mb
from node.base.messages import Message
from node.ledger.contracts.resources import OfferTerms


def offer_question(org: str, terms: OfferTerms, hours: str, *, replaces: bool) -> Question:
    """Ask whether to publish an offer that has no limits for a single lease or member."""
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
    )
    notes = [
        Message.of(
            "These members can then run built-in tasks and the programs that you have allowed on this machine, in the "
            "sandbox. One member can lease the whole offer."
        )
    ]
    if replaces:
        notes.append(Message.of("This replaces your current offer, and ends its limits for one lease or member."))
    words = Message.of("Publish this offer of the machine of {org}?", org=org)
    return Question(rows, "your offer", words=words, notes=tuple(notes), parties=offer.orgs)
