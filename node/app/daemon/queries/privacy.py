"""Reads privacy budgets, and explains what a job would cost them."""

import json
import math
from collections.abc import Iterator
from itertools import chain, islice

from node.app.consent.entries.ids import resolve_id
from node.app.consent.lifecycle.store import JournalFile
from node.app.daemon.queries.access import SCAN_ENTRIES_MAX
from node.app.text.budgets import NOT_CHARGED, further_jobs, largest_epsilon
from node.app.text.words import word
from node.base.messages import Message
from node.base.ml.accounting import epsilon_of
from node.base.ports import StateReader
from node.base.types import Digest, OrgId, data_owner
from node.core.permits.journal import data_account
from node.edge.rpc import LISTED_MAX, OperatorRefusal
from node.edge.rpc.privacy_shapes import JobUse, LedgerBudget, LedgerCharge, PriorUse
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import describe_unit
from node.ledger.contracts import access, privacy, sharing, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobState, JobView

_NEVER_STARTED = (JobState.REFUSED, JobState.WITHDRAWN)


def read_budgets(state: StateReader, data: str = "", org: str = "") -> list[LedgerBudget]:
    """The budget of the data set `data`, if it has one. Without `data`, up to `LISTED_MAX`, those of `org` first.

    Charges are listed only for `data`, or for the data sets of `org`.
    """
    own = privacy.budgeted(state, OrgId(org))
    others = (name for name in privacy.budgeted(state) if not name.startswith(f"{org}/"))
    names = [data] if data else list(islice(chain(own, others), LISTED_MAX))
    budgets = {name: budget for name in names if (budget := privacy.budget(state, name)) is not None}
    if not budgets:
        return []
    uncharged = list(_uncharged(state))
    return [
        {
            "data": name,
            "delta": float(budget.delta),
            "limit": budget.limit,
            "spent": privacy.spent(state, name),
            "unit": privacy.unit_of(state, name),
            "charges": _charges(state, name) if data or name.startswith(f"{org}/") else [],
            "uncharged_jobs": [use for used, use in uncharged if used == name],
            "key_holders": key_holders(state, name),
            "key_recipients": list(budget.key_recipients),
        }
        for name, budget in budgets.items()
    ]


def read_own_budgets(file: JournalFile, state: StateReader, data: str = "", org: str = "") -> list[LedgerBudget]:
    """Like `read_budgets`, with the journal's limit and total where they differ."""
    budgets, journal = read_budgets(state, data, org), file.read()
    for budget in budgets:
        own, spent = journal.budget(budget["data"]), journal.total(data_account(budget["data"]))
        if own is not None and own.limit is not None and (own.limit, spent) != (budget["limit"], budget["spent"]):
            budget["own_limit"] = own.limit
            budget["own_spent"] = spent
    return budgets


def read_prior_use(state: StateReader, data: str) -> PriorUse:
    """What a new budget on this data set would meet: its spending, key holders and uncharged jobs."""
    return {
        "spent": privacy.spent(state, data),
        "unit": privacy.unit_of(state, data),
        "key_holders": key_holders(state, data),
        "uncharged_jobs": [use for used, use in _uncharged(state) if used == data],
    }


def read_charge(state: StateReader, job: str, data: str = "", org: str = "") -> str:
    """`charge_summary` for the job with this id prefix."""
    job_view = training.job(view(state, training.CONTRACT), resolve_id(state, "job", job, Message.command("job list")))
    assert job_view is not None, "the id was resolved on the ledger"
    return charge_summary(state, job_view, data, org)


def charge_summary(state: StateReader, job: JobView, data: str, org: str) -> str:
    """Say what approving the job with this data set ("" for a file) charges; "" if privacy plays no part.

    Raises `OperatorRefusal`, with advice for the member `org`, if the data set's budget does not allow the job.
    """
    budget, cost = privacy.budget(state, data) if data else None, job.privacy_cost
    if budget is None:
        if cost is None:
            return ""
        subject = data or Message.of("a file")
        return Message.of("{outcome}: {data} has no privacy budget.", outcome=word(NOT_CHARGED), data=subject)
    delta, remaining = float(budget.delta), budget.limit - privacy.spent(state, data)
    unit = privacy.unit_of(state, data)
    table = Message.of("a [privacy] table")
    if unit is not None:
        table = f"[privacy] unit = {json.dumps(unit, ensure_ascii=False)}"
    JobSpec.of(job).family.require(
        Feature.PRIVACY_BUDGET,
        lambda reason: OperatorRefusal(
            Message.error(
                "budget-forbids-model",
                "{data} has a privacy budget, but {reason}. {advice}",
                data=data,
                reason=reason,
                advice=_propose_again(job, org, Message.of("another model and {table}", table=table)),
            )
        ),
    )
    if cost is None:
        raise OperatorRefusal(
            Message.error(
                "budget-needs-privacy",
                "{data} has a privacy budget, but the job does not use differential privacy; {remaining}. {advice}",
                data=data,
                remaining=further_jobs(largest_epsilon(remaining, delta)),
                advice=_propose_again(job, org, table),
            )
        )
    if job.privacy_unit != unit:
        raise OperatorRefusal(
            Message.error(
                "privacy-unit-differs",
                "the privacy budget of {data} is per {unit}, but the job's ε is per {privacy_unit}. {advice}",
                data=data,
                unit=describe_unit(unit),
                privacy_unit=describe_unit(job.privacy_unit),
                advice=_propose_again(job, org, table if unit else Message.of("no [privacy] unit")),
            )
        )
    needs = Message.of("ε = {epsilon:g} at δ = {delta:g}", epsilon=epsilon_of(cost, delta), delta=delta)
    if unit:
        needs = Message.of("{cost} per {unit}", cost=needs, unit=describe_unit(unit))
    total = Message.of("the privacy budget of {data} (ε = {limit:g})", data=data, limit=epsilon_of(budget.limit, delta))
    if cost > remaining:
        enough = math.ceil(epsilon_of(budget.limit - remaining + cost, delta) * 100) / 100
        owner, name = data_owner(data), data.partition("/")[2]
        action = Message.of("ask {owner} to raise the budget", owner=owner)
        if owner == org:
            action = Message.of("raise the budget")
        raise OperatorRefusal(
            Message.error(
                "budget-overdrawn",
                "the job needs {needs}, which would overdraw {total}: jobs and queries have spent ε = {spent:g}, and "
                "{remaining}. {advice}. Or {action}: {command} {name} --epsilon {enough:g}",
                needs=needs,
                total=total,
                spent=epsilon_of(budget.limit - remaining, delta),
                remaining=further_jobs(largest_epsilon(remaining, delta)),
                advice=_propose_again(job, org, Message.of("a smaller epsilon")),
                action=action,
                command=Message.command("privacy budget" if owner == org else "privacy budget elsewhere"),
                name=name,
                enough=enough,
            )
        )
    after = further_jobs(largest_epsilon(remaining - cost, delta))
    return Message.of(
        "This job charges {needs} to {total}; rounds without an update from this member are refunded when the job "
        "ends. After it, {after}.",
        needs=needs,
        total=total,
        after=after,
    )


def _propose_again(job: JobView, org: str, change: str) -> str:
    if job.proposer != org:
        return Message.of("Ask {proposer} to propose it with {change}", proposer=job.proposer, change=change)
    return Message.of(
        "Withdraw it ({lepton job withdraw} {job}) and propose it with {change}", job=job.id.hex()[:16], change=change
    )


def key_holders(state: StateReader, data: str) -> list[str]:
    """The members that have fetched the data set, were issued a key or were handed a file, sorted."""
    entries = view(state, access.NAME)
    counts = access.store.counts_by_member(entries, data)
    holders = {org for org, count in counts.items() if count.fetches}
    # A granted request yields a key before any fetch, and stays relevant after it is revoked.
    for org in counts.keys() - holders:
        requests = [Digest(bytes.fromhex(id_)) for id_ in entries.listed(f"by-{org}", SCAN_ENTRIES_MAX)]
        sealed = (access.basis(state, id_) for id_ in requests if access.store.sealed_versions(entries, id_))
        # A grantee cannot drop off this list by burying its grant under newer requests.
        if len(requests) == SCAN_ENTRIES_MAX or any(basis is not None and basis.data == data for basis in sealed):
            holders.add(org)
    # Files that were handed over outside Lepton.
    holders |= {OrgId(key.split("/")[3]) for key, _ in view(state, sharing.NAME).scan(f"share/{data}/")}
    return sorted(holders)


def _charges(state: StateReader, data: str) -> list[LedgerCharge]:
    entries = view(state, training.CONTRACT)
    jobs = ((charge, training.job(entries, charge.job)) for charge in privacy.charges(state, data, LISTED_MAX))
    return [
        {**_use(job, charge.org), "cost": charge.cost, "study": None if job.study is None else job.study.hex()}
        for charge, job in jobs
        if job is not None
    ]


def _uncharged(state: StateReader) -> Iterator[tuple[str, JobUse]]:
    """The data sets that recent jobs used without a charge."""
    for job in training.newest_jobs(view(state, training.CONTRACT), LISTED_MAX):
        for approval in () if job.state in _NEVER_STARTED else job.approvals:
            for data in dict.fromkeys(used.data for used in approval.used):
                if privacy.charge_of(state, data, job.id, approval.org) is None:
                    yield data, _use(job, approval.org)


def _use(job: JobView, org: OrgId) -> JobUse:
    name = job.name if job.study is None else f"{job.name} in study {job.study.hex()[:8]}"
    state = "running" if job.study is not None and job.active else job.state.name.lower()
    return {"job": job.id.hex(), "name": name, "state": state, "org": org}
