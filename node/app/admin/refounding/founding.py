"""A founder's steps: retire the old chain, sign the successor once all have retired, and install it once all signed."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from node.app.admin.chain import remove_database
from node.app.admin.refounding.step import Refounding, Step, describe_block, own_ledger, own_votes
from node.app.consent.lifecycle.retirement import NAME_DIGITS, RetiredChain
from node.app.consent.lifecycle.stored_approvals import end_work
from node.app.consent.lifecycle.time_reset import end_expired
from node.app.folder.settings import Folder
from node.app.text.timestamps import DAY_MS, iso
from node.base.crypto import verify
from node.base.messages import Message
from node.base.ports import NewBase, Signer, Writes
from node.base.types import (
    Block,
    CertifiedBlock,
    Genesis,
    Height,
    OrgId,
    PreparedBlock,
    Signature,
    final_votes,
    genesis_signing_bytes,
    predecessor_of,
    vote_signing_bytes,
)
from node.core.consensus import height_of
from node.edge.storage import (
    FileMissing,
    KeyName,
    MemberKeys,
    SnapshotFiles,
    SqliteReader,
    SqliteStore,
    load_member_keys,
    load_organisation_key,
    read_genesis,
)
from node.edge.storage.files import sync_folder
from node.edge.storage.refounding import read_record, take_snapshot, write_record
from node.ledger import system
from node.ledger.errors import RefoundingRefused, Untrusted
from node.ledger.genesis import genesis_members, genesis_writes
from node.ledger.refounding.record import (
    Endorsement,
    Record,
    Retirement,
    Snapshot,
    Verified,
    block_signing_bytes,
    complete,
    require_descendant,
    retirement_signing_bytes,
    verify_record,
)
from node.ledger.refounding.successor import Successor, is_majority

RESET_AHEAD_MS_MAX = 60_000
RESET_AGE_MS_MAX = 30 * DAY_MS
"""How far a new time may be ahead of a founder's clock, and behind it. The file may take days to go round."""


@dataclass(frozen=True, slots=True)
class Founder:
    """Plans a founder's next step, while the caller holds the folder's lock.

    Methods block, and raise `LedgerError`, `FileError` and `OSError`.
    """

    folder: Folder
    org: OrgId
    passphrase: str
    file: Path
    resets_time: bool = False
    """Whether the operator asks for, or agrees to, a successor whose time goes back to the clock's."""

    def plan(self, others: Sequence[OrgId]) -> Step:
        """Continue the refounding in the file or, if there is none, start one with these other founders."""
        founders = tuple(sorted({self.org, *others}))
        record = read_record(self.file) if self.file.exists() else self._start(founders, is_named=bool(others))
        if others and record.founders != founders:
            raise RefoundingRefused(f"{self.file} has the founders {', '.join(record.founders)}; leave out --with")
        if self.org not in record.founders:
            raise RefoundingRefused(
                f"{self.org} is not among the founders in {self.file}; once they have finished, run this command with "
                "their new genesis.json"
            )
        old = self._old_genesis(record)
        retired = RetiredChain(self.folder, old.body.digest)
        verified = self._verify(old, record)
        self._check_reset(record)
        if retired.successor is None and self.org in record.missing(record.endorsements):
            return self._plan_unsigned(old, retired, record, verified)
        return self._plan_signed(old, retired, record, verified.successor)

    def _start(self, founders: tuple[OrgId, ...], *, is_named: bool) -> Record:
        current = read_genesis(self.folder.genesis).body
        if (signed := RetiredChain(self.folder, current.digest).record).exists():
            return read_record(signed)
        with own_ledger(self.folder) as ledger:
            if ledger is None:
                raise RefoundingRefused(
                    Message.of(
                        "{file} does not exist, and this member has no blocks to start it from: let another member "
                        "start it, or first run {lepton chain import}",
                        file=self.file,
                    )
                )
            # Until the successor has a second block, other founders may still need the file that installed it.
            if (predecessor := predecessor_of(current)) is not None and ledger.height() == predecessor.height + 1:
                earlier = RetiredChain(self.folder, predecessor.chain)
                needs_reset = self.resets_time and current.time_ms > _now_ms() + RESET_AHEAD_MS_MAX
                is_repeated = not is_named or founders == tuple(card.body.org for card in current.cards)
                if (
                    is_repeated
                    and not needs_reset
                    and earlier.successor == current.digest.hex()
                    and earlier.record.exists()
                ):
                    return read_record(earlier.record)
            reset_ms = _now_ms() if self.resets_time else None
            return Record(founders, take_snapshot(ledger, self.folder.root), reset_ms=reset_ms)

    def _check_reset(self, record: Record) -> None:
        """Raise `RefoundingRefused` unless this member agrees with the successor's time."""
        if record.reset_ms is None:
            if self.resets_time:
                raise RefoundingRefused(f"{self.file} does not reset the time: start a new file with --reset-time")
            return
        if self.org not in record.missing(record.retirements):
            return  # This member has signed that time.
        reset = f"{self.file} resets the ledger's time to {iso(record.reset_ms)}"
        if not self.resets_time:
            raise RefoundingRefused(f"{reset}; to agree, add --reset-time")
        now_ms = _now_ms()
        if not now_ms - RESET_AGE_MS_MAX <= record.reset_ms <= now_ms + RESET_AHEAD_MS_MAX:
            raise RefoundingRefused(f"{reset}, but the clock shows {iso(now_ms)}: correct it, or start a new file")

    def _old_genesis(self, record: Record) -> Genesis:
        chain, current = record.snapshot.header.chain, read_genesis(self.folder.genesis)
        if chain == current.body.digest:
            return current
        if (archived := RetiredChain(self.folder, chain).archive.genesis).exists():
            return read_genesis(archived)
        raise RefoundingRefused(f"{self.file} refounds another network than that of {self.folder.root}")

    def _verify(self, old: Genesis, record: Record) -> Verified:
        try:
            return verify_record(old, record)
        except Untrusted as error:
            source = self.file if self.file.exists() else "this member's ledger"
            raise Untrusted(f"{source} cannot be trusted: {error}") from error

    def _plan_unsigned(self, old: Genesis, retired: RetiredChain, record: Record, verified: Verified) -> Step:
        keys = MemberKeys(load_member_keys(self.folder.root, self.passphrase))
        dropped = self._block_since_retirement(record)
        snapshot = self._highest(old, record, keys) if dropped is None else record.snapshot
        if snapshot is not record.snapshot:
            record = replace(record, snapshot=snapshot)
            verified = self._verify(old, record)
        successor, height = verified.successor, snapshot.header.height
        organisation, node = self._signers(successor, keys)
        if self.org in record.missing(record.retirements):
            record = self._with_retirement(record, organisation)
        can_sign = not record.missing(record.retirements)
        log = own_votes(self.folder, old.body.digest)
        votes = [vote for vote in log.last if height_of(vote) > height + (dropped is not None)]
        voted = height_of(votes[0]) if votes and can_sign else Height(0)
        undecided = {describe_block(vote.block) for vote in votes if isinstance(vote, PreparedBlock)}
        lost = [f"{block}, which this member voted for but no founder has as final" for block in sorted(undecided)]
        risks = self._risks(record, verified, voted, is_restored=log.is_restored)
        if dropped is not None:
            lost.insert(0, describe_block(dropped))
            risks += (f"another founder has signed a successor without this member's final {lost[0]}",)
        if can_sign:
            record = self._with_endorsement(record, successor, organisation, node)

        def perform() -> None:
            retired.retire()
            if can_sign:
                retired.choose(successor.body.digest, signed=None if log.is_restored else successor.block.header.height)
            self._save(retired, record, successor)

        question = (
            f"Retire this chain for good, and sign its successor with {', '.join(record.founders)} as members?"
            if can_sign
            else f"Retire this chain, to refound it with {', '.join(record.founders)} as members?"
        )
        if record.reset_ms is not None:
            question = f"The time goes back from {iso(snapshot.header.time_ms)} to {iso(record.reset_ms)}. {question}"
        return Step(_result(retired, record, successor, lost), perform, question, risks)

    def _plan_signed(self, old: Genesis, retired: RetiredChain, record: Record, successor: Successor) -> Step:
        """This member has checked a successor before, according to its folder or to its signature in the file."""
        chain, current = successor.body.digest, read_genesis(self.folder.genesis).body.digest
        if retired.successor not in (None, chain.hex()):
            kept = f"; the file that it signed is {retired.record}" if retired.record.exists() else ""
            raise RefoundingRefused(
                f"this member has signed or followed successor {(retired.successor or '')[:NAME_DIGITS]}, and never "
                f"signs a second one{kept}"
            )
        if current not in (old.body.digest, chain):
            raise RefoundingRefused(f"{self.file} is from an earlier refounding; to start another, name a new file")
        keys = MemberKeys(load_member_keys(self.folder.root, self.passphrase))
        if current == chain:
            if record.missing(record.endorsements) and retired.record.exists():
                record = read_record(retired.record)
            return Step(_result(retired, record, successor), partial(write_record, self.file, record))
        organisation, node = self._signers(successor, keys)
        if self.org in record.missing(record.retirements):
            record = self._with_retirement(record, organisation)
        if self.org in record.missing(record.endorsements):
            record = self._with_endorsement(record, successor, organisation, node)

        def perform() -> None:
            retired.retire()
            # If the folder doesn't know of the signature, it is from a backup, and the keys may have voted since.
            retired.choose(chain, signed=None)
            self._save(retired, record, successor)

        question = "" if retired.successor else "Retire this chain for good, for the successor that this member signed?"
        return Step(_result(retired, record, successor), perform, question)

    def _block_since_retirement(self, record: Record) -> Block | None:
        """The one block that this member got after cancelling, if others have signed and so cannot start again."""
        if not record.endorsements or record.missing(record.retirements):
            return None
        with own_ledger(self.folder) as ledger:
            last = None if ledger is None else ledger.block(ledger.height())
        return last.block if last is not None and last.block.header.parent == record.snapshot.header.digest else None

    def _highest(self, old: Genesis, record: Record, keys: MemberKeys) -> Snapshot:
        """The record's snapshot if it continues this member's ledger, or this member's own if that is higher."""
        snapshot, members = record.snapshot, genesis_members(old)
        with own_ledger(self.folder) as ledger:
            if ledger is not None:
                own = ledger.certified_header(ledger.height())
                assert own is not None, "the latest block is stored"
                if own.header.height > snapshot.header.height and not record.endorsements:
                    return take_snapshot(ledger, self.folder.root)
                try:
                    require_descendant(snapshot, own.header, system.set_history(ledger))
                except RefoundingRefused as error:
                    raise RefoundingRefused(f"{self.file} cannot be signed: {error}; start a new file") from error
                members = system.quorums(ledger).next
        if self.org not in members.keys and not _has_own_vote(snapshot, keys):
            raise RefoundingRefused(
                Message.of(
                    "this member cannot check {file}: its own ledger ends before it joined, and it did not vote for "
                    "the file's block; first import a ledger that you trust with {lepton chain import}",
                    file=self.file,
                )
            )
        return snapshot

    def _signers(self, successor: Successor, keys: MemberKeys) -> tuple[Signer, Signer]:
        """The organisation key and the node key of this member's card in the successor."""
        card = next(card.body for card in successor.body.cards if card.body.org == self.org)
        node = keys.signer(card.node_key)
        if (lacking := keys.lacking(card)) or node is None:
            raise FileMissing(
                f"{self.folder.root} lacks the {' and '.join(lacking)} key of its card on the ledger: restore it from "
                "a newer backup, or let the others refound without this member"
            )
        return load_organisation_key(self.folder.root, self.passphrase, card.organisation_key), node

    def _with_retirement(self, record: Record, organisation: Signer) -> Record:
        header = record.snapshot.header
        message = retirement_signing_bytes(header.chain, record.founders, header.height, record.reset_ms)
        signature = Signature(organisation.sign(message))
        return replace(record, retirements=(*record.retirements, Retirement(self.org, header.height, signature)))

    def _with_endorsement(self, record: Record, successor: Successor, organisation: Signer, node: Signer) -> Record:
        """The signatures stay in memory until the folder has recorded the successor."""
        genesis = Signature(organisation.sign(genesis_signing_bytes(successor.body)))
        endorsement = Endorsement(self.org, genesis, Signature(node.sign(block_signing_bytes(successor))))
        return replace(record, endorsements=(*record.endorsements, endorsement))

    def _risks(self, record: Record, verified: Verified, voted: Height, *, is_restored: bool) -> tuple[str, ...]:
        risks, height = [], record.snapshot.header.height
        if not is_majority(record.founders, verified.members):
            (other,) = {*verified.members.orgs} - {self.org}
            risks.append(f"one of two members is no majority, so {other} could also refound the network alone")
        if is_restored:
            risks.append("this folder lost its vote log, as in a restore, so it may already have signed a successor")
            risks.append(
                f"if the chain went on after block {height}, the later blocks are lost, with their charges to privacy "
                "budgets and their revocations"
            )
        if voted > height + 1:
            risks.append(f"this member voted at height {voted}, so final blocks after block {height} would be lost")
        return tuple(risks)

    def _save(self, retired: RetiredChain, record: Record, successor: Successor) -> None:
        if record.endorsements:
            write_record(retired.record, record)
        write_record(self.file, record)
        if not record.missing(record.endorsements):
            genesis, first = complete(record, successor)
            if read_genesis(self.folder.genesis).body.digest != genesis.body.digest:
                # A founder has verified the successor's state, so its models and results stay available.
                end_work(self.folder, keeps_results=True)
                end_expired(self.folder, self.org, old_ms=record.snapshot.header.time_ms, new_ms=genesis.body.time_ms)
            retired.switch(genesis, partial(_create_ledger, self.folder, genesis, first, successor.writes))


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def _result(retired: RetiredChain, record: Record, successor: Successor, lost: Sequence[str] = ()) -> Refounding:
    unretired, unsigned = record.missing(record.retirements), record.missing(record.endorsements)
    return Refounding(
        state="retired" if unretired and unsigned else "signed" if unsigned else "installed",
        founders=record.founders,
        is_founder=True,
        waiting_for=unsigned and (unretired or unsigned),
        height=record.snapshot.header.height,
        chain=None if unretired and unsigned else successor.body.digest.hex(),
        not_carried=(*successor.ended, *lost),
        archive=str(retired.archive.root),
    )


def _has_own_vote(snapshot: Snapshot, keys: MemberKeys) -> bool:
    """Whether this member's daemon executed the block. Unlike a trust path, earlier members cannot forge that."""
    certificate, header = snapshot.head.certified.certificate, snapshot.header
    kind, round_ = final_votes(certificate)
    message = vote_signing_bytes(header.chain, kind, header.height, round_, header.digest)
    own = [key.public for key in keys.held if key.name is KeyName.NODE]
    return any(verify(key, message, signed.signature) for key in own for signed in certificate.signatures)


def _create_ledger(folder: Folder, genesis: Genesis, first: CertifiedBlock, writes: Writes) -> None:
    """Start the ledger as if from a snapshot, and store that snapshot for members that join later."""

    async def create(path: Path) -> None:
        async with await SqliteStore.open(path, genesis.body.digest, genesis_writes(genesis)) as store:
            await store.replace(NewBase(first, (), (), lambda: iter([writes])))

    if not folder.ledger.exists():
        draft = folder.ledger.with_name("importing.sqlite")
        remove_database(draft)
        asyncio.run(create(draft))
        draft.rename(folder.ledger)
        sync_folder(folder.root)
    if not (snapshots := SnapshotFiles(folder.snapshots)).heights():
        snapshots.make(SqliteReader(folder.ledger, frozen=True), lambda: False)
