"""The consent to sharing that a ledger shows in a member's name, as the permits that would allow it.

These are claims. One counts only once it is in the journal.
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from node.app.consent.entries.grant_terms import stated_terms
from node.app.consent.entries.task_approvals import approval_for
from node.app.consent.entries.task_lenders import ANY_LENDER, NAMED_LENDERS, lenders_of
from node.base.codec import decode, encode
from node.base.types import Digest, Height, OrgId, data_owner
from node.core.permits import Journal, Kind, Name, Permit
from node.edge.vault import VaultError, Version
from node.edge.vault.records import Records
from node.ledger.contracts import access, agreements, membership, privacy, replicas, rules, sharing, studies, tasks
from node.ledger.contracts.access.rule_decisions import data_facts
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies.store import consents
from node.ledger.state import Readable
from node.ledger.system import head

ADOPTED: Final = b"adopted from the ledger"
"""The terms of a budget that none of this member's people has set or confirmed. It only restricts."""


@dataclass(frozen=True, slots=True)
class RuleOptions:
    """The options of a rule's permit."""

    number: int
    from_height: Height
    data: tuple[rules.DataFacts, ...]
    """The registered descriptions, for the schemas and version numbers, which the vault lacks."""


@dataclass(frozen=True, slots=True)
class ReplicaTerms:
    """The terms of a replica's permit."""

    call: replicas.Replicate
    fingerprint: Digest | None
    """That of the version, whose number only the ledger defines."""


@dataclass(frozen=True, slots=True)
class Shown:
    """Reads one state. Its permits take only the recipients' pinned keys from the journal."""

    org: OrgId
    state: Readable
    journal: Journal
    records: Records | None = None
    """Those of this member's own data sets. Without them, a new permit covers no version."""

    def stored(self, data: str) -> list[Version]:
        """The readable versions of one of this member's data sets, latest last. Raises `OSError`."""
        if self.records is None or data_owner(data) != self.org:
            return []
        versions, _ = self.records.look(data.partition("/")[2])
        return sorted(versions, key=lambda version: version.order)

    def latest(self, data: str) -> Version | None:
        """The last of them, without reading the others."""
        if self.records is not None and data_owner(data) == self.org:
            with suppress(VaultError):
                return self.records.version(data.partition("/")[2])
        return None

    def registered(self, data: str) -> dict[int, Version]:
        """Those that the ledger lists too, by its numbers, latest last. Raises `OSError`."""
        numbers = {each.commitment: each.number for each in sharing.versions(view(self.state, sharing.NAME), data)}
        return {numbers[version.root]: version for version in self.stored(data) if version.root in numbers}

    def missing(self, claims: Iterable[Permit]) -> Iterator[Permit]:
        """Those that the journal lacks, or has with other terms."""
        for claim in claims:
            own = self.journal.permit(claim.name)
            if own is None or own.terms != claim.terms:
                yield claim

    def grant(self, basis: access.Basis, terms: access.GrantTerms | None = None) -> Permit:
        """Its terms are the encoded `Basis`, and its options the encoded `GrantTerms`."""
        name = Name.of(Kind.GRANT, basis.id)
        earlier = self.journal.last(name)
        if terms is None and earlier is not None and earlier.options and earlier.terms == encode(basis):
            # The journal may have limits that the ledger lacks.
            terms = stated_terms(earlier)
        terms = terms or self.grant_terms(basis)
        use = "any use" if basis.operation is None else ", ".join(access.operation_names(terms.operations))
        return Permit(
            name,
            f"{use} for {basis.purpose or 'any purpose'}",
            encode(basis),
            (basis.data,),
            self.journal.recipients([basis.recipient]),
            encode(terms),
            requires=() if terms.agreement is None else (Name.of(Kind.AGREEMENT, terms.agreement),),
            expires_ms=terms.ends_ms,
        )

    def grant_terms(self, basis: access.Basis) -> access.GrantTerms:
        """Those that the ledger states. If they lack the version that a rule has allowed, only times show it."""
        entries = view(self.state, access.NAME)
        request = access.store.request(entries, basis.id)
        if request is None:
            return access.unlimited_terms(basis)
        terms = access.store.stated_terms(entries, basis.id, request)
        if terms.ruled != ():
            return terms
        versions = sharing.versions(view(self.state, sharing.NAME), basis.data)
        older = tuple(version.number for version in versions if version.registered_ms < request.changed_ms)
        return replace(terms, ruled=older[-1:])

    def agreement(self, id_: Digest, terms: agreements.Terms) -> Permit:
        """Its terms are the encoded `Terms`, and its data this member's part of theirs."""
        data = tuple(data for data in terms.data if data_owner(data) == self.org)
        recipients = self.journal.recipients(set(terms.recipients or terms.parties) - {self.org})
        name = Name.of(Kind.AGREEMENT, id_)
        return Permit(name, terms.title, encode(terms), data, recipients, expires_ms=terms.expires_ms)

    def rule(self, version: rules.Version) -> Permit:
        """Its terms are the encoded `RuleSet`, and its recipients the members that are older than it."""
        contract = f"{self.org}/{version.rules.name}"
        data = tuple(f"{self.org}/{name}" for name in version.rules.data)
        members = [
            org
            for org, status in membership.statuses(view(self.state, membership.NAME))
            if org != self.org and status.state is membership.State.MEMBER and status.since <= version.from_height
        ]
        facts = tuple(data_facts(self.state, name) for name in data)
        return Permit(
            Name.of(Kind.RULE, contract, version.number),
            f"automatic grants by {version.rules.name}, version {version.number}",
            encode(version.rules),
            data,
            self.journal.recipients(members),
            encode(RuleOptions(version.number, version.from_height, facts)),
            family=contract,
        )

    def automatic(self, data: str, org: OrgId) -> Permit:
        """Lets the data set's rules decide a member's requests."""
        name = Name.of(Kind.AUTOMATIC, data, org)
        return Permit(name, "grants by access rules", data=(data,), recipients=self.journal.recipients([org]))

    def budget(self, data: str) -> Permit:
        """The data set's budget, or that it has none."""
        budget = privacy.budget(self.state, data)
        if budget is None:
            return Permit(Name.of(Kind.BUDGET, data), "no privacy budget", data=(data,))
        return budget_permit(privacy.SetBudget(data, budget.limit, budget.delta), privacy.unit_of(self.state, data))

    def key(self, data: str, org: OrgId) -> Permit:
        """The release of a budgeted data set's key."""
        title = "the rows despite the privacy budget, with a grant"
        return Permit(Name.of(Kind.KEY, data, org), title, data=(data,), recipients=self.journal.recipients([org]))

    def replica(self, call: replicas.Replicate) -> Permit:
        """Its terms are the encoded `ReplicaTerms`."""
        name = Name.of(Kind.REPLICA, call.data, call.version, call.holder)
        title = f"encrypted replica of version {call.version}"
        return Permit(
            name, title, replica_terms(self.state, call), (call.data,), self.journal.recipients([call.holder])
        )

    def task(self, id_: Digest, terms: tasks.Propose) -> Permit:
        """One of this member's own. Its terms are the encoded proposal."""
        data = sorted({source.data for source in terms.sources if data_owner(source.data) == self.org})
        owners = filter(None, (data_owner(source.data) for source in terms.sources))
        lenders = lenders_of(self.journal, terms.inputs)
        recipients = self.journal.recipients({*owners, *(lenders or ())} - {self.org})
        options = ANY_LENDER if lenders is None else NAMED_LENDERS
        approval = approval_for(self.journal, terms.inputs)
        requires = () if approval is None else (approval.name,)
        return Permit(Name.of(Kind.TASK, id_), terms.name, encode(terms), tuple(data), recipients, options, requires)

    def omission(self, study: studies.StudyView) -> Permit:
        """Its id differs from the study's, so that either can be stopped alone."""
        title = f"queries on the other owners' tables of study {study.origin.hex()[:8]}, without this member"
        return Permit(Name.of(Kind.OMISSION, "study", study.origin), title)

    def omissions(self) -> Iterator[Permit]:
        """Those of `allow-without`. Approving an exact or private study implies the same, under the study's permit."""
        entries = view(self.state, studies.CONTRACT)
        by_origin = {study.origin: study for study in studies.studies_of(entries, self.org)}
        for origin, study in by_origin.items():
            if self.org in consents(entries, origin):
                yield self.omission(study)

    def granted_requests(self, among: Collection[Digest] | None = None) -> list[access.Basis]:
        """The valid grants of requests for this member's data, oldest first. `among` limits them to these ids."""
        entries, time_ms = view(self.state, access.NAME), head(self.state).time_ms
        granted = []
        for id_ in access.store.open_requests(entries, self.org) if among is None else sorted(among):
            request = access.store.request(entries, id_)
            if request is None or data_owner(request.data) != self.org:
                continue
            if access.grant_refusal(self.state, id_, time_ms=time_ms) is None:
                granted.append((request.changed_ms, access.permissions.basis_of(id_, request)))
        return [basis for _, basis in sorted(granted, key=lambda entry: entry[0])]

    def grants(self, among: Collection[Digest] | None = None) -> Iterator[Permit]:
        """Those, and the authorizations."""
        yield from map(self.grant, self.granted_requests(among))
        for _, value in view(self.state, sharing.NAME).scan(f"grant/{self.org}/"):
            record = decode(sharing.Grant, value)
            if among is not None and record.transaction not in among:
                continue
            basis = access.basis(self.state, record.transaction)
            if record.in_force and basis is not None and data_owner(basis.data) == self.org:
                yield self.grant(basis)

    def agreements(self) -> Iterator[Permit]:
        """Those about this member's data that it has signed, and that have not ended."""
        for key, value in view(self.state, agreements.NAME).scan("agreement/"):
            record = decode(agreements.Agreement, value)
            permit = self.agreement(id_in(key), record.terms)
            is_open = record.withdrawn is None and head(self.state).time_ms < record.terms.expires_ms
            if permit.data and is_open and self.org not in record.missing:
                yield permit

    def rules(self) -> Iterator[Permit]:
        """The versions that decide the next block's requests, and the planned ones."""
        next_height = Height(head(self.state).height + 1)
        return map(self.rule, rules.current_versions(view(self.state, rules.NAME), self.org, next_height))

    def keys(self) -> Iterator[Permit]:
        """All key releases."""
        for data in privacy.budgeted(self.state, self.org):
            budget = privacy.budget(self.state, data)
            assert budget is not None, "it was just listed"
            yield from (self.key(data, org) for org in budget.key_recipients)

    def replicas(self) -> Iterator[Permit]:
        """Requested and held ones."""
        for key, _ in view(self.state, replicas.NAME).scan(f"copy/{self.org}/"):
            data, version, holder = key.removeprefix("copy/").rsplit("/", 2)
            yield self.replica(replicas.Replicate(data, int(version), OrgId(holder)))

    def tasks(self) -> Iterator[Permit]:
        """This member's active ones."""
        entries = view(self.state, tasks.NAME)
        for id_ in tasks.active(entries, self.org):
            if (task := tasks.task(entries, id_)) is not None:
                yield self.task(id_, task.terms)


def replica_terms(state: Readable, call: replicas.Replicate) -> bytes:
    """The encoded `ReplicaTerms`, by this state."""
    version = sharing.version(view(state, sharing.NAME), call.data, call.version)
    return encode(ReplicaTerms(call, None if version is None else version.commitment))


def budget_permit(call: privacy.SetBudget, unit: str | None) -> Permit:
    """Its options are the δ at which it is shown."""
    name, delta = Name.of(Kind.BUDGET, call.data), call.delta.encode()
    return Permit(name, "privacy budget", data=(call.data,), options=delta, limit=call.limit, unit=unit)


def id_in(text: str) -> Digest:
    """The id at the end of a key of the ledger, or in a permit's subject."""
    return Digest(bytes.fromhex(text.rpartition("/")[2]))
