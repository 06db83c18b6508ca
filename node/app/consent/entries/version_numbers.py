"""Pins the number and schema of each version, so that no later ledger can pass one off as another that is granted."""

from collections.abc import Iterator

from node.app.consent.entries.shown import Shown
from node.base.codec import encode
from node.base.crypto import digest
from node.core.permits import Journal, Kind, Name, Release
from node.core.permits.slots import NumberSlot
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view


def new_pins(shown: Shown, data: str) -> Iterator[Release]:
    """The entries for those versions of one of this member's data sets that the journal has not seen."""
    versions = sharing.versions(view(shown.state, sharing.NAME), data)
    pins = {version.commitment: _pin(data, version) for version in versions}
    return (pin for pin in pins.values() if shown.journal.release(pin.slot) is None)


def missed_pins(shown: Shown) -> Iterator[Release]:
    """Those of all data sets that a grant, an agreement or a rule names."""
    permits = shown.journal.permits(Kind.GRANT, Kind.AGREEMENT, Kind.RULE)
    for data in sorted({data for permit in permits for data in permit.data}):
        yield from new_pins(shown, data)


def is_renumbered(journal: Journal, data: str, version: sharing.DataSet) -> bool:
    """Whether the ledger has shown these rows under another number or schema."""
    pin = _pin(data, version)
    earlier = journal.release(pin.slot)
    return earlier is not None and earlier.digest != pin.digest


def _pin(data: str, version: sharing.DataSet) -> Release:
    schema = None if version.description is None else version.description.schema
    content = digest("lepton/version number", encode(version.number, int), (schema or "").encode())
    return Release(Name.of(Kind.RULE, data), NumberSlot(version.commitment, data).key, content)
