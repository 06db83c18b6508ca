"""What a retired ledger allowed with one member's data, and where a successor's ledger allows more.

A member that was absent cannot recompute the successor's state, and the founders were its only quorum. So the state may
be anything, and indexes and totals in it prove nothing.
"""

from collections.abc import Collection, Iterator
from dataclasses import astuple, dataclass, replace

from node.base import crypto
from node.base.codec import decode, encode
from node.base.types import Digest, OrgId, data_owner
from node.ledger import system
from node.ledger.contracts import access, agreements, privacy, rules, sharing, studies, training
from node.ledger.contracts.access.rule_decisions import ruling
from node.ledger.contracts.access.types import Ask, Request
from node.ledger.contracts.contract import Context, Frame, view
from node.ledger.contracts.studies.types import Study
from node.ledger.contracts.training.query_charges import account
from node.ledger.contracts.training.types import Job, JobState
from node.ledger.overlay import Overlay
from node.ledger.state import Readable

_OPEN = (JobState.PROPOSED, JobState.PREPARING, JobState.TRAINING)


@dataclass(frozen=True, slots=True)
class Spent:
    """The privacy spending of a data set, or of the study with this id in hexadecimal."""

    name: str
    cost: int


@dataclass(frozen=True, slots=True)
class Baseline:
    """One member's part of a retired ledger."""

    org: OrgId
    data: tuple[Spent, ...]
    """Its data sets with a budget or with spending."""
    studies: tuple[Spent, ...]
    """The studies that it approved, with the cost of their queries if they are a first version."""
    jobs: tuple[Digest, ...]
    """All jobs and queries."""
    allowed: tuple[str, ...] = ()
    """Its `permissions`, and those that it has given since. They are stored, so their wording must not change."""

    def allowing(self, more: Collection[str]) -> "Baseline":
        """With further permissions."""
        return replace(self, allowed=tuple(sorted({*self.allowed, *more})))


def baseline_of(state: Readable, org: OrgId) -> Baseline:
    """`state` must be one that the member trusts."""
    jobs = view(state, training.CONTRACT)
    charged = (key.removeprefix("spent/") for key, _ in view(state, privacy.NAME).scan(f"spent/{org}/"))
    spent = tuple(Spent(data, privacy.spent(state, data)) for data in sorted({*charged, *privacy.budgeted(state, org)}))
    approved = (id_ for id_, value in _by_id(state, studies.CONTRACT, "study/") if org in decode(Study, value).approved)
    costs = tuple(Spent(id_.hex(), account(jobs, id_).spent) for id_ in approved)
    found = Baseline(org, spent, costs, tuple(id_ for id_, _ in _by_id(state, training.CONTRACT, "job/")))
    return found.allowing(permissions(state, found))


def permissions(state: Readable, baseline: Baseline) -> set[str]:
    """Everything in the state that lets others use the member's data, in words that identify it."""
    org = baseline.org
    grants = (key.split("/", 1)[1] for key, value in view(state, sharing.NAME).scan(f"grant/{org}/") if _holds(value))
    return {
        *(line for data in baseline.data for line in _budget(state, data.name)),
        *(f"{name} may receive {data}" for data, _, name in (grant.rpartition("/") for grant in grants)),
        *(line for line, _ in _granted(state, org)),
        *_rules(state, org),
        *_agreements(state, org),
    }


def differences(state: Readable, baseline: Baseline) -> list[str]:
    """What the state allows beyond the baseline, for the operator."""
    return [line for check in (_refunded, _overspent, _reopened, _unexplained) for line in check(state, baseline)]


def granted_by_rules(state: Readable, baseline: Baseline, frame: Frame) -> set[str]:
    """The permissions beyond the baseline that the member's own access rules give, if no earlier grant is counted."""
    org, allowed = baseline.org, set(baseline.allowed)
    if not allowed.issuperset((*_rules(state, org), *_agreements(state, org))):
        return set()
    return {line for line, asked in _granted(state, org) if line not in allowed and _is_ruled(state, asked, frame)}


def _unexplained(state: Readable, baseline: Baseline) -> list[str]:
    return sorted(permissions(state, baseline).difference(baseline.allowed))


def _refunded(state: Readable, baseline: Baseline) -> Iterator[str]:
    old = {id_.hex() for id_ in baseline.jobs}
    for data, spent in map(astuple, baseline.data):
        # Later charges must not stand in for the old ones, whether they are real or planted for a refund.
        charges = view(state, privacy.NAME).scan(f"charge/{data}/")
        later = sum(
            max(0, decode(privacy.Charge, value).cost) for key, value in charges if key.split("/")[3] not in old
        )
        if (kept := privacy.spent(state, data) - later) < spent:
            yield f"{data} keeps only {100 * max(0, kept) // max(1, spent)}% of its privacy spending"
    for name, spent in map(astuple, baseline.studies):
        if (kept := account(view(state, training.CONTRACT), _id(name)).spent) < spent:
            yield f"study {name[:8]} keeps only {100 * max(0, kept) // max(1, spent)}% of its privacy spending"


def _overspent(state: Readable, baseline: Baseline) -> Iterator[str]:
    """No call can cause this, since the ledger also rejects a limit below the spending."""
    for data in sorted(privacy.budgeted(state, baseline.org)):
        if privacy.remaining(state, data) < 0:
            yield f"{data} has spent more than its privacy budget"
    for id_, value in _by_id(state, studies.CONTRACT, "study/"):
        record = decode(Study, value)
        if record.state is studies.StudyState.ACTIVE and baseline.org in record.approved:
            study = studies.study(view(state, studies.CONTRACT), id_)
            if study is not None and study.privacy is not None and study.spent > study.privacy.limit:
                yield f"study {id_.hex()[:8]} has spent more than its limit"


def _reopened(state: Readable, baseline: Baseline) -> Iterator[str]:
    """A refounding ends all of them, but the member's folder still has their approvals."""
    old = {*baseline.jobs, *(_id(study.name) for study in baseline.studies)}
    for id_, value in _by_id(state, studies.CONTRACT, "study/"):
        if id_ in old and decode(Study, value).is_open:
            yield f"study {id_.hex()[:8]} of the old chain is open"
    for id_, value in _by_id(state, training.CONTRACT, "job/"):
        job = training.job(view(state, training.CONTRACT), id_) if decode(Job, value).state in _OPEN else None
        if job is not None and (id_ in old or job.study in old):
            yield f"job or query {id_.hex()[:8]} of the old chain is open"


def _budget(state: Readable, data: str) -> Iterator[str]:
    if (budget := privacy.budget(state, data)) is None:
        yield f"{data} has no privacy budget"
        return
    unit = privacy.unit_of(state, data)
    yield f"{data} has a privacy budget of {budget.limit} millionths of μ², shown at δ = {budget.delta}"
    yield f"the budget of {data} is per {'row' if unit is None else f'value of {unit}'}"
    yield from (f"the key of {data} is released to {org}" for org in budget.key_recipients)


def _holds(grant: bytes) -> bool:
    return decode(sharing.Grant, grant).in_force


def _granted(state: Readable, org: OrgId) -> Iterator[tuple[str, Request]]:
    for id_, value in _by_id(state, access.NAME, "request/"):
        asked = decode(Request, value)
        if data_owner(asked.data) == org and access.grant_refusal(state, id_, time_ms=0) is None:
            agreed = _terms(state, asked)
            terms = _checksum(encode(asked.purpose) + (b"" if agreed is None else encode(agreed)))
            operation = asked.operation.name.lower()
            yield f"request {id_.hex()} grants {asked.requester} {operation} on {asked.data} (terms {terms})", asked


def _terms(state: Readable, asked: Request) -> agreements.Terms | None:
    found = None if asked.agreement is None else agreements.agreement(view(state, agreements.NAME), asked.agreement)
    return None if found is None else found.terms


def _is_ruled(state: Readable, asked: Request, frame: Frame) -> bool:
    terms = _terms(state, asked)
    if terms is not None and data_owner(asked.data) not in terms.parties:
        return False
    at = replace(frame, time_ms=asked.asked_ms)
    context = Context(Overlay(state), access.NAME, at, org=asked.requester, transaction=Digest(bytes(32)))
    for key in (f"total/{asked.data}", f"count/{asked.data}/{asked.requester}"):
        context.delete(key)
    decision = ruling(context, Ask(asked.data, asked.purpose, asked.operation, asked.agreement, asked.words))
    return decision is not None and decision.outcome is rules.Outcome.ALLOW


def _rules(state: Readable, org: OrgId) -> Iterator[str]:
    entries = view(state, rules.NAME)
    for name, schedule in rules.contracts(entries, org):
        for planned in schedule.since(system.head(state).height):
            version = rules.version_of(entries, name, planned.number)
            content = b"" if version is None else encode(version.rules)
            yield f"the access rules {name} apply (terms {_checksum(planned.digest + content)})"


def _agreements(state: Readable, org: OrgId) -> Iterator[str]:
    for _, value in _by_id(state, agreements.NAME, "agreement/"):
        found = decode(agreements.Agreement, value)
        if found.withdrawn is None and org in found.terms.parties and org not in found.missing:
            yield f"{org} has signed the agreement {found.terms.title} (terms {_checksum(encode(found.terms))})"


def _by_id(state: Readable, contract: str, prefix: str) -> Iterator[tuple[Digest, bytes]]:
    for key, value in view(state, contract).scan(prefix):
        yield _id(key.removeprefix(prefix)), value


def _id(text: str) -> Digest:
    return Digest(bytes.fromhex(text))


def _checksum(content: bytes) -> str:
    return crypto.digest("lepton/baseline", content).hex()[:32]
