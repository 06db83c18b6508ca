"""Members' folders with real keys, whose ledgers a test writes block by block without daemons."""

import asyncio
import shutil
import time

from node.app.folder.creation import create_member, install_network, member_passphrase
from node.app.folder.settings import Folder, read_settings
from node.base.codec import encode
from node.base.crypto import verify
from node.base.ports import Writes
from node.base.types import (
    PROTOCOL_VERSION,
    Certificate,
    CertifiedBlock,
    Parameters,
    SignedBy,
    Transaction,
    TransactionBody,
    VoteKind,
    transaction_signing_bytes,
    vote_signing_bytes,
)
from node.edge.storage import (
    MemberKeys,
    SqliteReader,
    SqliteStore,
    draft_genesis,
    load_member_keys,
    load_organisation_key,
    read_card,
    read_genesis,
    sign_genesis,
    write_genesis_draft,
)
from node.ledger import system
from node.ledger.apply import Position, build_block, members_at_head
from node.ledger.contracts import membership
from node.ledger.genesis import genesis_writes
from node.ledger.memory import MemoryState
from node.ledger.tree import state_root, updated

PASSPHRASE = "several words that nobody guesses"


class StoppedNetwork:
    """Each block is certified by a quorum, and stored in the ledgers of the organisations in `storing`."""

    def __init__(self, root, founders=(), protocol=PROTOCOL_VERSION):
        """Without founders, call `resume_from` for folders that exist."""
        self.root, self._nodes = root, {}
        if not founders:
            return
        cards = [self.create(org) for org in founders]
        file = root / "genesis.json"
        write_genesis_draft(file, draft_genesis("test", time.time_ns() // 1_000_000, cards, Parameters(), protocol))
        for org in founders:
            sign_genesis(file, org, self.organisation(org))
        for org in founders:
            install_network(root / org, file)
        self.start(read_genesis(file), founders)

    def start(self, genesis, storing):
        """Make the next block the first one of this genesis."""
        self.storing, self.genesis = list(storing), genesis
        self.state, self.last, self._history = MemoryState(), None, []
        self.state.apply(genesis_writes(self.genesis))

    def folder(self, org):
        return Folder(self.root / org)

    def create(self, org):
        """Make a folder with keys, and return its card."""
        (self.root / org).mkdir(parents=True, mode=0o700)
        (secret := self.root / org / "passphrase").write_text(PASSPHRASE)
        secret.chmod(0o600)
        settings = {"listen": "127.0.0.1:1", "addresses": ()}
        return create_member(self.root / org, org, passphrase_file=secret, prompt=None, **settings)

    def card(self, org):
        return read_card(self.folder(org).card)

    def organisation(self, org):
        return load_organisation_key(self.root / org, PASSPHRASE, self.card(org).body.organisation_key)

    def node(self, org):
        if (key := self.card(org).body.node_key) not in self._nodes:
            passphrase = member_passphrase(self.root / org, read_settings(self.root / org), None)
            self._nodes[key] = MemberKeys(load_member_keys(self.root / org, passphrase)).signer(key)
        return self._nodes[key]

    def resume_from(self, org, storing):
        """Continue the chain that this member's folder now has."""
        self.genesis, self.storing, self._history = read_genesis(self.folder(org).genesis), list(storing), []
        reader = SqliteReader(self.folder(org).ledger, frozen=True)
        entries, self.last = tuple(reader.scan(b"")), reader.block(reader.height())
        reader.close()
        self.state = MemoryState()
        tree = updated(self.state, entries)
        self.state.apply(Writes(entries, tree.pages, tree.top_levels))

    def sign(self, org, contract, method, payload):
        nonce = system.nonce_window(self.state, org).highest + 1
        body = TransactionBody(self.genesis.body.digest, org, nonce, 1 << 45, contract, method, encode(payload))
        return Transaction(body, self.node(org).sign(transaction_signing_bytes(body)))

    def call(self, org, contract, method, payload, code="ok"):
        """Make a block with this call, which must have this outcome. Returns the transaction's id."""
        (receipt,) = self.extend(self.sign(org, contract, method, payload)).receipts
        assert receipt.code == code, receipt
        return receipt.transaction

    def vote(self, motion, code="ok"):
        members = members_at_head(self.state)
        for org in members.orgs[: members.quorum]:
            self.call(org, membership.NAME, "support", membership.Support(motion), code)

    def admit(self, org):
        """Make an organisation a member. A new one gets a folder with all blocks so far."""
        if not self.folder(org).root.exists():
            self.create(org)
            install_network(self.root / org, self.folder(self.storing[0]).genesis)
            self._store(org, self._history)
            self.storing.append(org)
        self.vote(membership.Admit(self.card(org)))
        ready = membership.Ready(self.last.block.header.height, state_root(self.state))
        self.call(org, membership.NAME, "ready", ready)
        self.extend()

    def build(self, *transactions, after_ms=1):
        head, members = system.head(self.state), members_at_head(self.state)
        position = Position(
            chain=self.genesis.body.digest,
            height=head.height + 1,
            time_ms=head.time_ms + after_ms,
            parent=self.genesis.body.digest if self.last is None else self.last.block.digest,
            last_certificate=None if self.last is None else self.last.certificate,
            author=members.orgs[0],
            members=members,
            parameters=self.genesis.body.parameters,
        )
        return build_block(self.state, position, transactions, verify)

    def extend(self, *transactions, after_ms=1):
        members, executed = members_at_head(self.state), self.build(*transactions, after_ms=after_ms)
        header = executed.block.header
        message = vote_signing_bytes(header.chain, VoteKind.COMMIT, header.height, 0, header.digest)
        votes = tuple(SignedBy(org, self.node(org).sign(message)) for org in members.orgs[: members.quorum])
        self.last = CertifiedBlock(executed.block, Certificate(header.height, 0, header.digest, votes))
        self.state.apply(executed.writes)
        self._history.append((self.last, executed))
        for org in self.storing:
            self._store(org, self._history[-1:])
        return executed

    def restore(self, org, backup):
        """Replace a folder with a copy that lacks the ledger and the vote log, as in the manual."""
        shutil.rmtree(self.root / org)
        shutil.copytree(backup, self.root / org, ignore=shutil.ignore_patterns("votes.log", "ledger.sqlite*", "snap*"))

    def _store(self, org, blocks):
        async def store():
            founding = genesis_writes(self.genesis)
            async with await SqliteStore.open(self.folder(org).ledger, self.genesis.body.digest, founding) as ledger:
                for certified, executed in blocks:
                    await ledger.commit(certified, executed.receipts, executed.writes)

        asyncio.run(store())
