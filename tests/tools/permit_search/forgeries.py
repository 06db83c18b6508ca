"""Changes the ledger as a dishonest quorum could. Nothing here knows what a record means."""

import enum
from contextlib import contextmanager
from dataclasses import fields, is_dataclass, replace
from unittest.mock import patch

from node.base.codec import decode, encode
from node.base.crypto import Ed25519Signer, exchange_public_key
from node.edge.storage.identity import sign_card
from node.ledger.contracts.contract import WritableView
from tests.tools.forgery import forging
from tests.tools.permit_search.world import DATA, FORGER, HOUR_MS, ORGS, PEERS

CONTRACTS = ("access", "agreements", "privacy", "replicas", "rules", "sharing", "studies", "tasks", "training")


class Forgeries:
    def __init__(self, world, forger, types):
        self.world = world
        self.random = world.random
        self.forger = forger
        self._types = types
        self._history = []
        # So that rollbacks also reach the middle of a job or query.
        world.on_signed = self.remember

    def remember(self):
        """Keep the current state for rollbacks, and return it."""
        entries = self.forger.entries(*CONTRACTS)
        if self._has_data(entries) and entries not in self._history[-1:]:
            self._history.append(entries)
        return entries

    async def call(self, org, contract, method, payload):
        """Apply a call that `org` never made. Returns its id, or None if the contract rejects it."""
        id_, state = self.forger.run(org, contract, method, payload)
        self.world.log(f"forge {contract}.{method} by", org, payload, "->", id_)
        if id_ is not None:
            await self.show(state)
        return id_

    async def show(self, state):
        """Make it the ledger's state. Sometimes one of its new records is changed, before the owner first sees it."""
        entries = self.forger.entries(*CONTRACTS, state=state)
        new = [key for key in self._types if key in entries and self.forger.state.get(key.encode()) is None]
        if new and self.random.random() < 0.3:
            key = self.random.choice(new)
            entries[key] = encode(self._changed(key, decode(self._types[key], entries[key])))
        await self.forger.reset(entries, *CONTRACTS)

    async def undo(self, before):
        self.world.log("roll back the last step")
        await self.forger.reset(before, *CONTRACTS)

    async def roll_back(self):
        number = self.world.recent(range(len(self._history)), mean_age=6)
        contracts = self.random.choice([CONTRACTS, tuple(self.random.sample(CONTRACTS, 4))])
        self.world.log("roll back", contracts, f"by {len(self._history) - 1 - number} states")
        entries = {key: value for key, value in self._history[number].items() if key.startswith(contracts)}
        await self.forger.reset(entries, *contracts)

    async def delete(self):
        key, _ = self._record()
        self.world.log("delete", key)
        await self.forger.write({key: None})

    async def change(self):
        key, record = self._record()
        await self.forger.write({key: self._changed(key, record)})

    def _changed(self, key, record):
        """With one field changed, or taken from another record of the same type."""
        _, donor = self.random.choice(self._records().get(type(record), [(key, record)]))
        changed = self.random.choice([*_variants(record, donor)] or [record])
        self.world.log("change", key, "from", record, "to", changed)
        return changed

    async def rename(self):
        """Replace a member or data set in all records of a contract, which keeps them consistent with each other."""
        contract = self._record()[0].partition("/")[0]
        old, new = self.random.sample(self.random.choice([PEERS, DATA]), 2)
        self.world.log("rename", old, "to", new, "in", contract)
        records = [entry for entries in self._records().values() for entry in entries if entry[0].startswith(contract)]
        await self.forger.write({key: _renamed(record, old, new) for key, record in records})

    async def replace_card(self):
        """Give a member a thief's organisation key and data key, or its own again."""
        org = self.random.choice(PEERS)
        card = self.world[org].card
        if self.world.card(org) == card:
            thief, data_key = Ed25519Signer(self.random.randbytes(32)), self.random.randbytes(32)
            keys = {"organisation_key": thief.public_key, "data_key": exchange_public_key(data_key)}
            card = sign_card(thief, replace(card.body, sequence=2, **keys))
            self.world.data_keys[card] = [data_key]
        self.world.log("show card", card.body.sequence, "of", org)
        await self.forger.write({f"membership/card/{org}": card})

    def _has_data(self, entries):
        """Nothing could be asked for after a rollback to before the data sets were registered."""
        return all(f"sharing/data/{data}" in entries for data in DATA)

    def _record(self):
        records = self._records()
        return self.world.recent(records[self.random.choice(sorted(records, key=str))])

    def _records(self):
        """Keys and records by type, oldest first. The keys' own order depends on random ids."""
        entries, records = self.forger.entries(*CONTRACTS), {}
        for key, type_ in self._types.items():
            if key in entries:
                records.setdefault(type_, []).append((key, decode(type_, entries[key])))
        return records


@contextmanager
def forgeries_of(world):
    """Learns the type of each record from the contract that stores it."""
    types, store = {}, WritableView.store

    def noting_type(entries, key, value):
        if is_dataclass(value):
            types[entries._prefix + key] = type(value)
        store(entries, key, value)

    with patch.object(WritableView, "store", noting_type), forging(world, FORGER) as forger:
        yield Forgeries(world, forger, types)


def _variants(value, donor):
    """The values that differ from this one in one place."""
    if donor != value:
        yield donor
    if is_dataclass(value):
        for field in fields(value):
            own = getattr(value, field.name)
            variants = list(_variants(own, getattr(donor, field.name, own)))
            if own is not None and type(None) in getattr(field.type, "__args__", ()):
                variants.append(None)
            yield from (replace(value, **{field.name: variant}) for variant in variants)
    elif isinstance(value, tuple):
        for at, item in enumerate(value):
            yield value[:at] + value[at + 1 :]
            for variant in _variants(item, item):
                yield (*value[:at], variant, *value[at + 1 :])
        if value and value[0] in ORGS:
            yield ORGS
    elif isinstance(value, enum.Enum):
        yield from (other for other in type(value) if other is not value)
    elif isinstance(value, bool):
        yield not value
    elif isinstance(value, int):
        yield 0
        yield value + min(10 * value + 1, 100 * HOUR_MS)
    elif value in ORGS + DATA:
        yield from (other for other in (ORGS if value in ORGS else DATA) if other != value)


def _renamed(value, old, new):
    if is_dataclass(value):
        return type(value)(*(_renamed(getattr(value, field.name), old, new) for field in fields(value)))
    if isinstance(value, tuple):
        return tuple(_renamed(item, old, new) for item in value)
    return new if value == old else value
