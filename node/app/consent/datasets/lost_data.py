"""Finds data sets that the ledger lists and the vault lacks, as after a restore from an older backup."""

from collections.abc import Iterator
from dataclasses import dataclass

from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder
from node.app.folder.vaults import write_private
from node.base.codec import decode
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.edge.vault.records import Records
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view


@dataclass(frozen=True, slots=True)
class LostData:
    """The newest registered version of one of this member's data sets."""

    name: str
    version: int

    @property
    def message(self) -> str:
        """What is wrong."""
        return f"the ledger lists version {self.version} of {self.name}, but the vault lacks it"

    @property
    def advice(self) -> str:
        """What to do about it."""
        return Message.of(
            "take its files from a backup (see docs/self-check.md), or add it again; "
            "if it has replicas, run: {lepton data restore} {name}",
            name=self.name,
        )


def lost_data(folder: Folder, org: OrgId, state: StateReader) -> Iterator[LostData]:
    """Those that were not removed on purpose. Needs no key. Blocks, and raises `OSError`."""
    records, prefix = Records(folder.vault, org, write_private), f"data/{org}/"
    for key, value in view(state, sharing.NAME).scan(prefix):
        name, newest = key.removeprefix(prefix), decode(sharing.DataSet, value)
        versions, damages = records.look(name)
        # Only a vault's data sets have a description. A damaged record may be the version's.
        if newest.description is None or damages or any(one.root == newest.commitment for one in versions):
            continue
        # After a restore, the vault's numbers can lag behind the ledger's, so only the trail may know of a removal.
        if records.last_at_removal(name) < newest.number and not _is_removal_recorded(folder, newest.commitment):
            yield LostData(name, newest.number)


def _is_removal_recorded(folder: Folder, fingerprint: Digest) -> bool:
    needle = fingerprint.hex().encode()
    for path in AuditTrail(folder).files():
        with path.open("rb") as file:
            if any(needle in line and b'"event": "data-removed"' in line for line in file):
                return True
    return False
