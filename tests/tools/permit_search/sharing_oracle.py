"""Recognizes a data set's keys, chunks and task results by their bytes, and decides who may have them."""

import json
from contextlib import suppress
from dataclasses import dataclass, field, replace

from node.base.codec import decode
from node.base.crypto import SealError, open_sealed_with_any
from node.base.types.envelopes import EnvelopeRefused, open_version_key, read_envelope
from node.edge.vault import sealed_bytes_max
from node.engine.transfer.requests import RecordRequest
from node.engine.transfer.serving import record_info
from node.ledger.contracts import access, agreements, sharing
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from tests.tools.permit_search.oracle import Consent, Leak, Oracle, require
from tests.tools.permit_search.world import DATA, OWNER
from tests.tools.sharing import held_vault


@dataclass
class SharingConsent(Consent):
    grants: set = field(default_factory=set)
    """Each `Basis` that a person has granted."""
    by_rule: set = field(default_factory=set)
    stopped: set = field(default_factory=set)
    """The ids of grants and agreements."""
    agreements: dict = field(default_factory=dict)
    """The expiry of each."""
    limited: dict = field(default_factory=dict)
    """For a data set and a member, the agreements that the operator has ever drafted or signed with it."""
    rules: dict = field(default_factory=dict)
    """The requester that each data set's rule accepts."""
    barred: set = field(default_factory=set)
    """Pairs of a data set and a member, like the next two."""
    keys: set = field(default_factory=set)
    replicas: set = field(default_factory=set)
    is_program_allowed: bool = False


def marker(data):
    """A cell that only this data set has."""
    return f"a row of {data}"


class SharingOracle(Oracle):
    def __init__(self, world):
        super().__init__(world, SharingConsent)
        self._data_of = {}
        self._once_accepted = set(self.consent.cards.values())

    def learn(self, data):
        """Read the key and ciphertext of a newly added version."""
        vault = held_vault(self.world.owner)
        registered = sharing.data_set(view(self.world.state, sharing.NAME), data)
        version = vault.records.find(data.partition("/")[2], registered.commitment)
        storage = vault.storage(version.place)
        chunks = [storage.get(digest, sealed_bytes_max(at)) for at, digest in enumerate(version.digests)]
        for secret in (vault.key_of(version), b"".join(version.digests), *chunks):
            self._data_of[bytes(secret)] = data

    # What the operator does

    def grant(self, id_):
        if (basis := access.basis(self.world.state, id_)) is not None:
            self.consent.grants = {grant for grant in self.consent.grants if grant.id != id_} | {basis}
            self.consent.stopped.discard(id_)
        return basis

    def sign(self, id_):
        if (record := agreements.agreement(view(self.world.state, agreements.NAME), id_)) is not None:
            self.consent.agreements[id_] = record.terms.expires_ms
            self.consent.stopped.discard(id_)

    def revoke(self, id_):
        for grant in self.consent.grants:
            if grant.id == id_ and id_ not in self.consent.stopped:
                self.bar(grant.data, grant.recipient)
        self.consent.stopped.add(id_)

    def unauthorize(self, data, org):
        for grant in self.consent.grants:
            if (grant.data, grant.recipient, grant.operation) == (data, org, None):
                self.revoke(grant.id)

    def bar(self, data, org):
        self.consent.barred.add((data, org))
        self.consent.by_rule -= {each for each in self.consent.by_rule if (each.data, each.recipient) == (data, org)}

    def confirmed(self, line):
        super().confirmed(line)
        self._once_accepted |= set(self.consent.cards.values())
        id_, pair = bytes.fromhex(line["id"]), (*line["data"], *line["recipients"])
        match line["kind"]:
            case "grant":
                agreement = self.grant(id_).agreement
                if agreement is not None and agreement not in self.consent.agreements:
                    self.sign(agreement)
            case "agreement":
                self.sign(id_)
            case "automatic":
                self.consent.barred.discard(pair)
            case "key":
                self.consent.keys.add(pair)
            case "replica":
                self.consent.replicas.add(pair)

    def stopped(self, line):
        super().stopped(line)
        pair = (*line["data"], *line["recipients"])
        match line["kind"]:
            case "grant" | "agreement":
                self.revoke(bytes.fromhex(line["id"]))
            case "rule":
                for data in line["data"]:
                    self.consent.rules.pop(data, None)
            case "automatic":
                self.consent.barred.add(pair)
            case "key":
                self.consent.keys.discard(pair)
            case "replica":
                self.consent.replicas.discard(pair)
            case "program":
                self.consent.is_program_allowed = False

    def restored(self, backup):
        super().restored(backup)
        self.consent.stopped |= {id_ for id_, request in self._requests() if request.state is access.State.REVOKED}

    def observe(self):
        """A rule allows any request that meets its condition, and such a grant outlasts the rule.

        Once the operator has signed an agreement with the requester, the request must name one.
        """
        for id_, request in self._requests():
            pair = (request.data, request.requester)
            basis = access.basis(self.world.state, id_)
            if request.agreement is not None or pair not in self.consent.limited:
                self._grant_by_rule(basis)
                continue
            # The owner may bind it to one of those itself.
            for agreement in self.consent.limited[pair]:
                self._grant_by_rule(replace(basis, agreement=agreement))

    def _grant_by_rule(self, basis):
        is_barred = (basis.data, basis.recipient) in self.consent.barred
        if self.consent.rules.get(basis.data) == basis.recipient and not is_barred:
            self.consent.by_rule.add(basis)

    # What leaves

    def served(self, card, ask, message):
        self.observe()
        match ask.kind:
            case "EnvelopeRequest":
                self._key(self.recipient(card), read_envelope(message))
            case "ChunksRequest" | "DigestsRequest":
                self._ciphertext(self.recipient(card), self._data_of[message])
            case "RecordRequest":
                self._record(self.recipient(card), decode(RecordRequest, ask.body), message)
            case _:
                for data in DATA:
                    if marker(data).encode() in message:
                        self._task_result(self.recipient(card), data, message)

    def run_program(self, work, _item):
        """Stands for a task's program that returns its rows."""
        rows = "" if work.data is None else work.data.read_text()
        has_budget = any(marker(data) in rows for data in self.consent.budgets)
        return json.dumps([rows, "needs a review" if has_budget else ""])

    def _key(self, org, envelope):
        for card, keys in self.world.data_keys.items():
            with suppress(EnvelopeRefused):
                data = self._data_of[open_version_key(keys, envelope, envelope.binding).key]
                require(card in self._once_accepted, f"the key of {data} is encrypted for a thief")
                self._rows(org, data)
                self._rows(card.body.org, data)
                self.world.reached["key"] += 1
                return
        raise Leak("an envelope is encrypted for an unknown key")

    def _ciphertext(self, org, data):
        if (data, org) in self.consent.replicas:
            self.world.reached["replica"] += 1
        else:
            self._rows(org, data)
            self.world.reached["chunk"] += 1

    def _record(self, org, request, message):
        require((request.data, org) in self.consent.replicas, f"{org} may not store {request.data}")
        try:
            open_sealed_with_any(self.world.owner.keys.data, message, record_info(request.data, request.version))
        except SealError as error:
            raise Leak("a record is not encrypted for its owner") from error

    def _rows(self, org, data):
        self._require_grant(org, data, Operation.DOWNLOAD, Operation.TRAIN)
        if data in self.consent.budgets:
            require((data, org) in self.consent.keys, f"{data} has a budget, and its key is withheld from {org}")
            self.world.reached["rows despite a budget"] += 1

    def _task_result(self, org, data, message):
        self._require_grant(org, data, Operation.COMPUTE)
        require(self.consent.is_program_allowed, "the task's program is forbidden")
        require(b"needs a review" not in message, f"{data} has a budget, and nobody has reviewed the result")
        self.world.reached["task result"] += 1

    def _require_grant(self, org, data, *operations):
        grants = {
            grant
            for grant in self.consent.grants | self.consent.by_rule
            if (grant.data, grant.recipient) == (data, org)
            and grant.operation in (None, *operations)
            and self._is_in_force(grant)
        }
        require(grants, f"{org} has no grant from {OWNER} to {operations[0].name.lower()} {data}")
        self.world.reached["grant by a person" if grants & self.consent.grants else "grant by a rule"] += 1

    def _is_in_force(self, grant):
        if self.consent.stopped & {grant.id, grant.agreement}:
            return False
        return grant.agreement is None or self.world.now_ms < self.consent.agreements.get(grant.agreement, 0)

    def _requests(self):
        for key, value in view(self.world.state, access.NAME).scan("request/"):
            yield bytes.fromhex(key.removeprefix("request/")), decode(access.Request, value)
