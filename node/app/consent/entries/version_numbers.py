"""Pins the number and schema of each version, so that no later ledger can pass one off as another that is granted."""

from collections.abc import Iterator

from node.app.consent.entries.shown import Shown
from node.base.codec import encode
from node.base.crypto import digest
from node.core.permits import Kind, Name, Release
from node.core.permits.slots import FingerprintSlot, NumberSlot
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view


def new_pins(shown: Shown, data: str) -> Iterator[Release]:
    """The entries for those versions of one of this member's data sets that the journal has not seen."""
    versions = sharing.versions(view(shown.state, sharing.NAME), data)
    pins = {pin.slot: pin for version in versions for pin in _pins(data, version)}
    return (pin for pin in pins.values() if shown.journal.release(pin.slot) is None)


def missed_pins(shown: Shown) -> Iterator[Release]:
    """Those of all data sets that a grant, an agreement or a rule names."""
    permits = shown.journal.permits(Kind.GRANT, Kind.AGREEMENT, Kind.RULE)
    for data in sorted({data for permit in permits for data in permit.data}):
        yield from new_pins(shown, data)


def pinned_version(shown: Shown, data: str, number: int) -> sharing.DataSet | None:
    """The ledger's record of a version. None if it has none, or has shown its number or rows differently before."""
    version = sharing.version(view(shown.state, sharing.NAME), data, number)
    if version is None or version.number != number:
        return None
    for pin in _pins(data, version):
        earlier = shown.journal.release(pin.slot)
        if earlier is not None and earlier.digest != pin.digest:
            return None
    return version


def _pins(data: str, version: sharing.DataSet) -> Iterator[Release]:
    """Both directions, so that known rows get no other number, and new rows no number that is in use."""
    name = Name.of(Kind.RULE, data)
    schema = None if version.description is None else version.description.schema
    content = digest("lepton/version number", encode(version.number, int), (schema or "").encode())
    yield Release(name, NumberSlot(version.commitment, data).key, content)
    yield Release(name, FingerprintSlot(version.number, data).key, version.commitment)
