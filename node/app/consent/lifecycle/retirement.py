"""What a member's folder keeps of a chain that it leaves in a refounding, and the switch to the successor.

::

    DIR/retired/CHAIN/                      exists from the retirement on; the daemon then refuses to run this chain
    DIR/retired/CHAIN/successor             the id of the only successor that this member may sign
    DIR/retired/CHAIN/refounding            the refounding file with its signature
    DIR/retired/CHAIN/SUCCESSOR/votes.log   the successor's vote log, until the switch
    DIR/retired/CHAIN/genesis.json          written once the old ledger and vote log have moved here

Every step can be repeated. Replacing `DIR/genesis.json` completes the switch.
"""

import shutil
from collections.abc import Callable
from pathlib import Path

from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder, Settings, SettingsError, read_settings, write_settings
from node.base.messages import Message
from node.base.types import Digest, Genesis, Height
from node.edge.storage import (
    PRIVATE_MODE,
    PUBLIC_MODE,
    FileVoteLog,
    make_private_folder,
    write_atomically,
    write_genesis_draft,
)
from node.edge.storage.files import sync_folder

NAME_DIGITS = 16


class RetiredChain:
    """The files of one chain, which need not be retired yet. Changes need the folder's lock, and raise `OSError`."""

    def __init__(self, member: Folder, chain: Digest) -> None:
        self._member = member
        self._chain = chain
        self.archive = Folder(member.retired / chain.hex()[:NAME_DIGITS])
        """After the switch, commands that only read a ledger accept it as `--dir`."""
        self.record = self.archive.root / "refounding"
        self._successor = self.archive.root / "successor"

    @property
    def is_retired(self) -> bool:
        return self.archive.root.exists()

    @property
    def successor(self) -> str | None:
        """The id, in hexadecimal, of the successor that this member has signed or followed."""
        return self._successor.read_text(errors="replace").strip() if self._successor.exists() else None

    def require_active(self) -> None:
        """Raise `SettingsError` if the chain is retired."""
        if self.is_retired:
            undo = "; to go back instead, run it with --cancel" if self.successor is None else ""
            raise SettingsError(
                Message.of(
                    "{root} has retired chain {chain}: finish with {lepton network refound} FILE{undo}",
                    root=self._member.root,
                    chain=self._chain.hex()[:NAME_DIGITS],
                    undo=undo,
                )
            )

    def retire(self) -> None:
        """Keep this release's daemon, and older ones, from running the chain."""
        journal_of(self._member).create()
        for folder in (self._member.retired, self.archive.root):
            make_private_folder(folder)
            sync_folder(folder.parent)

    def cancel(self) -> None:
        """Undo `retire`. Raises `SettingsError` once a successor with this member's signature may exist."""
        if not self.is_retired:
            raise SettingsError(f"{self._member.root} has not retired its chain, so there is nothing to cancel")
        if self.successor is not None:
            raise SettingsError(
                Message.of(
                    "this member has signed or followed successor {successor}, so it cannot go back: finish with "
                    "{lepton network refound} FILE",
                    successor=self.successor[:NAME_DIGITS],
                )
            )
        shutil.rmtree(self.archive.root)
        sync_folder(self._member.retired)

    def has_chosen(self, successor: Digest) -> bool:
        """Whether `choose` has completed for this successor."""
        return self.successor is not None and self._staged(successor).root.exists()

    def choose(self, successor: Digest, *, signed: Height | None) -> None:
        """Record the successor, before signing or following it. An earlier one stays the only one that may be signed.

        `signed` is the highest height at which these keys sign for it before the daemon starts. If that is unknown,
        the member gets no vote log, and starts out silent.
        """
        staged = self._staged(successor)
        make_private_folder(staged.root)
        if signed is not None and not staged.votes.exists():
            FileVoteLog.create(staged.votes, successor, signed=signed)
        if self.successor is None:
            write_atomically(self._successor, f"{successor.hex()}\n".encode(), mode=PRIVATE_MODE)

    def switch(self, genesis: Genesis, create_ledger: Callable[[], None]) -> None:
        """Archive the old chain and install the chosen successor. `create_ledger` must be repeatable."""
        member, staged = self._member, self._staged(genesis.body.digest)
        if not self.archive.genesis.exists():
            self._move_chain()
        create_ledger()
        if staged.votes.exists():
            staged.votes.rename(member.votes)
        sync_folder(member.root)
        signatures = {card.body.org: each for card, each in zip(genesis.body.cards, genesis.signatures, strict=True)}
        write_genesis_draft(member.genesis, genesis.body, signatures)

    def _move_chain(self) -> None:
        member, archive = self._member, self.archive
        # The database moves before its write-ahead log, so that nothing can open it without that.
        paths = [member.ledger, *member.root.glob(f"{member.ledger.name}-*")]
        paths += [member.votes, member.halt, member.confirmed_date]
        for path in filter(Path.exists, paths):
            path.rename(archive.root / path.name)
        if member.snapshots.exists():
            shutil.rmtree(member.snapshots)
        settings = read_settings(member.root)
        write_settings(archive.root, Settings(org=settings.org, listen=settings.listen))
        sync_folder(member.root)
        write_atomically(archive.genesis, member.genesis.read_bytes(), mode=PUBLIC_MODE)

    def _staged(self, successor: Digest) -> Folder:
        return Folder(self.archive.root / successor.hex()[:NAME_DIGITS])
