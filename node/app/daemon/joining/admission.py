"""Keeps the stored introduction current, and reports what a newcomer waits for.

While no member accepts its connections, a newcomer asks its inviter for the votes and for a new introduction. Once its
ledger has its admission, it writes the introduction itself, at each change of the members. An introduction from another
history is reported as a fork, and stays until the next invite.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import structlog

from node.app.daemon.joining.download import Download
from node.app.daemon.joining.invites import code_of
from node.app.daemon.wiring import RunningTransport
from node.app.folder.introduction import (
    Introduction,
    Inviter,
    StoredIntroduction,
    Votes,
    fork_message,
    introduction_file,
    introduction_of,
    is_fork,
    parse_report,
    read_introduction,
    write_introduction,
)
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.ports import LinkError, Store, Writes
from node.base.types import Card, GenesisBody, Height, OrgId, PublicKey
from node.edge.storage import FileError, MemberKeys, read_card
from node.edge.transport import Router, report_at
from node.engine.capability import Capability
from node.ledger.contracts import membership
from node.ledger.contracts.contract import touches, view

POLL_S = 2.0
"""How often to look for a new introduction from `lepton network join`, and to ask the inviter."""
RETRY_S_MAX = 60.0
"""The longest pause before an inviter that doesn't answer is asked again."""

log = structlog.get_logger()


class Admission(Capability):
    """Its constructor and `run` raise `OSError` if the disk fails."""

    def __init__(
        self,
        org: OrgId,
        folder: Folder,
        keys: MemberKeys,
        genesis: GenesisBody,
        store: Store,
        download: Download,
        router: Router,
        transport: RunningTransport,
    ) -> None:
        self._org = org
        self._folder = folder
        self._keys = keys
        self._genesis = genesis
        self._store = store
        self._download = download
        self._router = router
        self._transport = transport
        self._entries = view(store.state, membership.NAME)
        self._log = log.bind(org=org)
        self._changed = asyncio.Event()
        self._has_new_members = True
        self._votes: Votes | None = None
        self._failures = 0
        """How often in a row the inviter has not answered."""
        self._ask_at_s = 0.0
        self._logged: tuple[bool, int | None] | None = None
        """Whether the inviter was silent, and the votes, when the wait was last logged."""
        self._has_other_block = False
        """Whether the ledger has another block than the stored checkpoint at its height."""
        self._load()

    @property
    def is_complete(self) -> bool:
        """Whether the ledger has reached the checkpoint, and lets this organisation connect with its keys."""
        if self._download.checkpoint is not None or not membership.may_connect(self._entries, self._org):
            return False
        card = membership.card_of(self._entries, self._org)
        return card is not None and self._is_own(card)

    def on_block(self, height: Height, writes: Writes | None) -> None:
        if touches(writes, membership.NAME) or self._inviter is not None:
            self._has_new_members = True
            self._changed.set()

    def status(self) -> Mapping[str, Any]:
        if self._has_other_block or self._download.is_forked:
            return {"admission": None, "download": self._fork_note()}
        if self._is_waiting():
            return {"admission": self._waiting_note(), "download": None}
        return {"admission": None, "download": self._download_note()}

    async def run(self) -> None:
        while True:
            self._changed.clear()
            if self._file_version() != self._version:
                self._load()
            must_record = self._has_new_members and not self._has_other_block
            if must_record and self.is_complete and self._transport.connected():
                self._has_new_members = False
                await self._record_members()
            if self._inviter is not None and not self._transport.connected():
                await self._ask(self._inviter)
            self._log_admission()
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await self._changed.wait()

    @property
    def _inviter(self) -> Inviter | None:
        return None if self._stored is None else self._stored.inviter

    def _file_version(self) -> tuple[int, int] | None:
        try:
            status = introduction_file(self._folder.root).stat()
        except FileNotFoundError:
            return None
        return status.st_ino, status.st_mtime_ns

    def _load(self) -> None:
        self._version = self._file_version()
        self._stored = read_introduction(self._folder.root, self._genesis.digest)
        self._organisation_key = _organisation_key(self._folder)
        self._votes = None
        self._failures = 0
        self._ask_at_s = 0.0
        self._has_new_members = True
        self._follow(None if self._stored is None else self._stored.introduction)

    def _follow(self, introduction: Introduction | None) -> None:
        state, blocks = self._store.state, self._store.chain
        self._download.follow(introduction, blocks.height())
        self._has_other_block = False
        # A damaged old block must not stop the member. The scrubber reports it.
        with suppress(OSError):
            self._has_other_block = introduction is not None and is_fork(introduction, state, blocks)

    async def _keep(self, stored: StoredIntroduction) -> None:
        """Store and apply an introduction, unless `lepton network join` has just stored another."""
        if self._file_version() != self._version:
            return
        await asyncio.to_thread(write_introduction, self._folder.root, stored)
        self._version = self._file_version()
        self._stored = stored
        self._follow(stored.introduction)

    async def _record_members(self) -> None:
        """Without this, a member that has lost its ledger would know only the founders."""
        introduction = introduction_of(self._genesis.digest, self._store.state, self._store.chain)
        known_cards = self._genesis.cards if self._stored is None else self._stored.introduction.cards
        if introduction.cards != known_cards or self._inviter is not None:
            await self._keep(StoredIntroduction(introduction, None))

    async def _ask(self, inviter: Inviter) -> None:
        clock = asyncio.get_running_loop().time
        if clock() < self._ask_at_s:
            return
        chain = self._genesis.digest
        try:
            raw = await report_at(self._router, inviter.address, inviter.certificate, chain, self._organisation_key)
            report = parse_report(raw, chain)
        except LinkError as error:
            if self._failures == 0:
                self._log.warning("no answer from the inviting member", reason=str(error))
            self._votes = None
            self._failures += 1
            self._ask_at_s = clock() + min(POLL_S * self._failures, RETRY_S_MAX)
            return
        self._votes = report.votes
        self._failures = 0
        stored = StoredIntroduction(report.introduction, inviter)
        # A download that has begun meanwhile keeps its checkpoint.
        if stored != self._stored and not self._transport.connected():
            await self._keep(stored)

    def _is_own(self, card: Card) -> bool:
        if card.body.org != self._org:
            return False
        has_node_key = self._keys.signer(card.body.node_key) is not None
        return has_node_key or card.body.organisation_key == self._organisation_key

    def _is_introduced(self) -> bool:
        """Whether the introduction, or the fact that members accept its connections, shows this member's admission."""
        if self._transport.connected():
            return True
        return self._stored is not None and any(map(self._is_own, self._stored.introduction.cards))

    def _is_waiting(self) -> bool:
        if self._is_introduced():
            return False
        return self._inviter is not None or membership.status_of(self._entries, self._org) is None

    def _waiting_note(self) -> str:
        code = code_of(self._organisation_key)
        if self._votes is not None:
            return Message.note(
                "admission-votes",
                "Waiting for admission: {counted} of {needed} votes. Your code is {code}.",
                counted=self._votes.counted,
                needed=self._votes.needed,
                code=code,
            )
        if self._failures:
            return Message.note(
                "admission-no-inviter",
                "Waiting for admission. Your code is {code}. The inviting member doesn't answer. If the others have "
                "no motion for you, ask one of them for an invite, and run: {lepton network join} INVITE",
                code=code,
            )
        return Message.note("admission-waiting", "Waiting for admission. Your code is {code}.", code=code)

    def _fork_note(self) -> str:
        assert self._stored is not None, "only an introduction shows a fork"
        return fork_message(self._stored.introduction)

    def _download_note(self) -> str | None:
        checkpoint = self._download.checkpoint
        if checkpoint is None:
            if membership.status_of(self._entries, self._org) is not None:
                return None
            return Message.note("download-admission", "Admitted, and downloading the ledger.")
        return Message.note(
            "download-checkpoint",
            "Downloading the ledger: block {height} of {goal}. If this doesn't advance, ask another member for an "
            "invite, and run: {lepton network join} INVITE",
            height=self._store.chain.height(),
            goal=checkpoint.height,
        )

    def _log_admission(self) -> None:
        note = self._waiting_note() if self._is_waiting() else None
        # Each admission of another applicant can change the votes that are needed, which is no news for this one.
        counted = None if self._votes is None else self._votes.counted
        news = None if note is None else (self._failures > 0, counted)
        if news == self._logged:
            return
        self._logged = news
        self._log.info("admission", note=note or "Admitted. This member votes once it has caught up.")


def _organisation_key(folder: Folder) -> PublicKey:
    """Zeros if the card is missing or damaged, which the self-check reports."""
    try:
        return read_card(folder.card).body.organisation_key
    except FileError:
        return PublicKey(bytes(32))
