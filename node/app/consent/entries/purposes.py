"""Data serves only the purposes for which it is registered, and those that approvers have accepted for it.

The purposes come from the vault and the journal, because a quorum could forge the ledger's. Another member's rows have
none here: their owner has decided, and its grant binds them.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from node.app.consent.entries.contents import Registered, registered_purposes
from node.app.consent.entries.shown import Shown
from node.app.text.purposes import normal_purpose
from node.base.crypto import digest
from node.base.messages import Message
from node.core.permits import Journal, Kind, Name, Release
from node.core.permits.slots import PurposeSlot
from node.edge.vault import Version

OTHER_PURPOSE: Final = "purpose-differs"
ANY_PURPOSE: Final = "any purpose"


def purpose_findings(shown: Shown, versions: Iterable[Version], purpose: str) -> list[str]:
    """What stops a use of these versions for a purpose. An empty one stands for any."""
    purpose = purpose or ANY_PURPOSE
    own = [version for version in versions if version.received is None]
    known = {each: version.data for version in own for each in _known_purposes(shown, version)}
    return [
        _finding(data, registered, purpose)
        for registered, data in known.items()
        if not _is_allowed(shown.journal, registered, purpose)
    ]


def accepted_purposes(notes: Iterable[str], journal: Journal) -> Iterator[Release]:
    """The entries for the purposes among the notes of a decision that has all its approvers."""
    slots = set()
    for finding in (finding for note in notes for finding in Message(note).findings):
        if finding.name == OTHER_PURPOSE:
            fields = finding.fields
            slots.add(_slot(Registered(str(fields["source"]), str(fields["registered"])), str(fields["purpose"])))
    for slot in slots:
        if journal.release(slot.key) is None:
            yield Release(Name.of(Kind.PROPOSAL, slot.data, "purposes"), slot.key)


def _known_purposes(shown: Shown, version: Version) -> Iterator[Registered]:
    """The registered ones, and those data sets' purposes today."""
    for registered in registered_purposes(shown.journal, shown.records, version):
        yield registered
        if (latest := shown.latest(registered.data)) is not None and latest.purpose:
            yield Registered(registered.data, latest.purpose)


def _is_allowed(journal: Journal, registered: Registered, purpose: str) -> bool:
    if normal_purpose(registered.purpose) == normal_purpose(purpose):
        return True
    return journal.release(_slot(registered, purpose).key) is not None


def _slot(registered: Registered, purpose: str) -> PurposeSlot:
    texts = (normal_purpose(text).encode() for text in (registered.purpose, purpose))
    return PurposeSlot(registered.data, digest("lepton/accepted purpose", *texts))


def _finding(data: str, registered: Registered, purpose: str) -> str:
    through = ""
    if data != registered.data:
        through = Message.note("purpose-through", " Its rows are in {data}.", data=data)
    return Message.finding(
        "purpose-differs",
        "{source} is registered for “{registered}”, but would be used for “{purpose}”.{through}",
        source=registered.data,
        registered=registered.purpose,
        purpose=purpose,
        through=through,
    )
