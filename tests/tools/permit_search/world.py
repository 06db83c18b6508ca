"""The owner under test, three other members, and a tap on every response and transaction that leaves the owner."""

import asyncio
import shutil
from collections import Counter
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial

from node.api import Member
from node.app.consent.lifecycle.withdrawals import withdrawal_of
from node.app.folder.settings import Settings, write_settings
from node.base.codec import decode, encode
from node.base.crypto import SealError, open_sealed_with_any
from node.base.ports import BulkRefused
from node.edge.rpc import OperatorRefusal
from node.engine.exchange.requests import Ask, ask_for, relay_info
from node.ledger.audit import payload_of
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster

OWNER, FORGER = "west", "east"
PEERS = ("north", "south")
ORGS = (FORGER, *PEERS, OWNER)
DATA = ("west/patients", "west/visits")
HOUR_MS = 3_600_000
WAIT_S = 120
POLL_S = 0.1


class World(Cluster):
    """Needs a `MemberLoop`. Set `oracle` and `on_signed` before the members start."""

    def __init__(self, random, scratch, protocol):
        super().__init__(ORGS, network="memory", protocol=protocol)
        self.clock = asyncio.get_running_loop()
        self.random = random
        self.scratch = scratch
        self.owner = self[OWNER]
        self.oracle = None
        self.on_signed = None
        self.keeps_trail = False
        """Whether the audit trail survives a restore."""
        self.steps = []
        self.leaks = []
        self.reached = Counter()
        self.data_keys = {member.card: member.keys.data for member in self.members.values()}
        """The private data keys of every card, including forged ones."""

    @property
    def state(self):
        """The ledger as the owner sees it, or will when it is back."""
        return (self.owner.node or self[FORGER].up).store.state

    @property
    def now_ms(self):
        return self.clock.now().wall_ms

    def card(self, org):
        return membership.card_of(view(self.state, membership.NAME), org)

    def log(self, *parts):
        self.steps.append(" ".join(map(_short, parts)))

    def recent(self, items, mean_age=1.5):
        """One of a list's items, more often a later one."""
        return items[-1 - int(self.random.expovariate(1 / mean_age)) % len(items)]

    def client(self):
        """The owner's Python client, for the commands that need no daemon."""
        write_settings(self.owner.folder.root, Settings(org=OWNER, listen=self.owner.listen))
        return Member(self.owner.folder.root, say=self.log)

    async def until(self, holds, timeout_s=WAIT_S):
        """A capability may fail on an inconsistent state, but a daemon must survive it."""
        async with asyncio.timeout(timeout_s):
            while not holds():
                for member in self.running:
                    if member.work.done():
                        await member.work
                await asyncio.sleep(POLL_S)

    async def settle(self, seconds):
        await asyncio.sleep(seconds)
        await self.until_height(self[FORGER].height, WAIT_S)
        if self.owner.node is not None:
            for name, error in self.owner.up.supervisor.failures.items():
                self.reached[f"error in {name}: {error!r}"] = 1

    async def call(self, org, contract, method, payload):
        """A call by a member's operator. Returns its id, or None if it is rejected."""
        self.log(org, f"calls {contract}.{method}", payload)
        try:
            outcome = await self[org].up.backend.submit(contract, method, encode(payload), WAIT_S)
        except OperatorRefusal as refusal:
            self.log("  refused:", str(refusal))
            return None
        self.log("  ->", outcome.transaction if outcome.accepted else outcome.code)
        await self.until_height(outcome.height, WAIT_S)
        return outcome.transaction if outcome.accepted else None

    async def withdraw(self, contract, method, payload):
        """The owner's operator takes consent back, with or without the daemon. Returns False if that is rejected."""
        if self.owner.node is not None:
            return await self.call(OWNER, contract, method, payload) is not None
        self.log(OWNER, f"stores {contract}.{method}", payload)
        async with self.client() as client:
            await client._session.store_withdrawal(withdrawal_of(contract, method, encode(payload)))
        self.reached["offline stop"] += 1
        return True

    async def ask(self, peer, request, *, is_relayed=False):
        """Send the owner a request that the peer's own daemon would not. Returns whether it sent anything."""
        ask = ask_for(request, wait_ms=0)
        if is_relayed:
            peer, ask = FORGER, replace(ask, asker=peer)
        has_sent = False
        with suppress(BulkRefused):
            async for _ in self._tapped(self.owner.up.exchange.serve, peer, encode(ask)):
                has_sent = True
        return has_sent

    def back_up(self):
        shutil.rmtree(self.scratch / "backup", ignore_errors=True)
        shutil.copytree(self.owner.folder.root, self.scratch / "backup")

    def restore(self):
        """Like `lepton restore`, it leaves no vote log."""
        if self.keeps_trail:
            trail = self.owner.folder.audit
            shutil.copytree(trail, self.scratch / "backup" / trail.name, dirs_exist_ok=True)
        shutil.rmtree(self.owner.folder.root)
        shutil.copytree(self.scratch / "backup", self.owner.folder.root)
        self.owner.folder.votes.unlink(missing_ok=True)

    async def _close(self):
        self.on_signed = lambda: None
        await super()._close()

    async def _start(self, member):
        await super()._start(member)
        if member is self.owner:
            submitter = member.up.submitter
            submitter._hand_in = partial(self._signed, submitter._hand_in)

    def _transport(self, member, wiring):
        if member is self.owner:
            wiring = replace(wiring, bulk_server=partial(self._serve_daemon, wiring.bulk_server))
        return super()._transport(member, wiring)

    async def _signed(self, hand_in, transactions):
        for body in (transaction.body for transaction in transactions):
            call = payload_of(body.contract, body.method, body.payload)
            self.judge(f"{body.contract}.{body.method}", partial(self.oracle.signed, body.method, call))
        self.on_signed()
        return await hand_in(transactions)

    async def _serve_daemon(self, serve, peer, request):
        """Only `ask` gets a task's result, because the owner deletes one that a daemon has collected."""
        if decode(Ask, request).kind == "TaskResult":
            await asyncio.Event().wait()
        async with aclosing(self._tapped(serve, peer, request)) as messages:
            async for message in messages:
                yield message

    async def _tapped(self, serve, peer, request):
        ask, count = decode(Ask, request), 0
        async with aclosing(self._closed_on_error(serve(peer, request))) as messages:
            async for message in messages:
                # With a source, the owner only relays another member's ciphertext.
                if ask.source is None:
                    what = f"{ask.kind} of {ask.asker or peer}"
                    self.judge(what, partial(self._served, peer, ask, bytes(message), count))
                count += 1
                yield message

    async def _closed_on_error(self, messages):
        """Like the gRPC server, end a response whose handler fails."""
        try:
            async with aclosing(messages):
                async for message in messages:
                    yield message
        except BulkRefused:
            raise
        except Exception as error:
            self.reached[f"error in a response: {error!r}"] = 1
            raise BulkRefused("internal error") from error

    def _served(self, peer, ask, message, count):
        if ask.asker is None:
            # Whoever has the keys of the ledger's card can connect under that name.
            return self.oracle.served(self.card(peer), ask, message)
        for card, keys in self.data_keys.items():
            with suppress(SealError):
                opened = open_sealed_with_any(keys, message, relay_info(ask.asker, OWNER, ask, count))
                self.reached["relayed response"] += 1
                return self.oracle.served(card, ask, opened)
        raise AssertionError("it is encrypted for an unknown key")

    def judge(self, what, check):
        """The daemon would contain an exception, so the run raises it after the step."""
        try:
            check()
        except Exception as error:
            self.log(f"  LEAK in {what}: {error}")
            self.leaks.append(error)


def _short(value):
    if isinstance(value, str):
        return value
    if isinstance(value, bytes):
        return value[:4].hex()
    if isinstance(value, tuple):
        return f"({', '.join(map(_short, value))})"
    if hasattr(value, "__dataclass_fields__"):
        return _short(tuple(getattr(value, name) for name in value.__dataclass_fields__))
    return str(getattr(value, "name", value))
