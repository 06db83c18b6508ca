"""Checks of offers, leases and tasks."""

from collections.abc import Iterator

from node.app.authoring.files.checks.values import count_problems, duration_problems, repetition_problems, text_problems
from node.base.messages import Message
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX
from node.ledger.contracts.resources.types import (
    AMOUNT_MAX,
    LENGTH_MS_MAX,
    ORGS_MAX,
    Amount,
    Apply,
    Bandwidth,
    Offer,
)
from node.ledger.contracts.tasks.types import DATA_MAX, NAME_CHARACTERS_MAX, TIME_MS_MAX, Propose

_FIELDS = {"cpu": ("cpu", ""), "memory_mb": ("memory", " MB"), "gpu": ("gpu", ""), "storage_mb": ("storage", " MB")}
"""The name and unit that users know for each field of `Amount`."""


def offer_problems(offer: Offer, bandwidth: Bandwidth | None, per_member: Amount | None = None) -> Iterator[str]:
    """Why an offer would be rejected. Its hours and minimum bandwidth are checked when it is parsed."""
    if offer.total == Amount():
        if bandwidth is not None:
            yield "bandwidth is offered together with cores or storage; add `cpu` or `storage`"
        if per_member is not None:
            yield "`per_member` limits an offer of nothing; add `cpu` or `storage`"
        return
    yield from _amount_problems(offer.total)
    yield from _limit_problems(offer.total, offer.most, "lease", "lease")
    yield from _limit_problems(offer.total, per_member or Amount(), "member", "per_member")
    yield from duration_problems("`longest`", offer.length_ms_max, LENGTH_MS_MAX)
    yield from count_problems("`for`", "organisations", len(offer.orgs), ORGS_MAX)
    if bandwidth is not None and bandwidth.lease_mbit_s_max > bandwidth.total_mbit_s:
        yield (
            f"`bandwidth` is {bandwidth.lease_mbit_s_max:,} Mbit/s for one lease but only "
            f"{bandwidth.total_mbit_s:,} Mbit/s in total; lower `lease.bandwidth`"
        )


def lease_problems(application: Apply) -> Iterator[str]:
    """Why an application for a lease would be rejected."""
    if application.amount == Amount():
        yield "the lease asks for nothing; add --cpu, --gpu or --storage"
    yield from _amount_problems(application.amount)
    yield from length_problems(application.length_ms)
    yield from duration_problems("the waiting time", application.wait_ms, LENGTH_MS_MAX)


def length_problems(length_ms: int) -> Iterator[str]:
    """Why the duration of a new or renewed lease would be rejected."""
    return duration_problems(Message.of("the lease"), length_ms, LENGTH_MS_MAX)


def task_problems(terms: Propose) -> Iterator[str]:
    """Why a task would be rejected. Its items and minimum needs are checked when it is parsed."""
    yield from text_problems("`name`", terms.name, NAME_CHARACTERS_MAX, required=True)
    yield from text_problems("`purpose`", terms.purpose, PURPOSE_CHARACTERS_MAX)
    yield from _amount_problems(terms.needs)
    yield from duration_problems("`start_within`", terms.start_within_ms, TIME_MS_MAX)
    yield from duration_problems("`run_at_most`", terms.run_at_most_ms, TIME_MS_MAX)
    yield from count_problems("`data`", "data sets", len(terms.sources), DATA_MAX)
    yield from repetition_problems("the data set", (source.data for source in terms.sources))


def _limit_problems(total: Amount, limit: Amount, noun: str, table: str) -> Iterator[str]:
    for field in total.lacking(limit):
        name, unit = _FIELDS[field]
        part, whole = getattr(limit, field), getattr(total, field)
        yield f"`{name}` is {part:,}{unit} for one {noun} but only {whole:,}{unit} in total; lower `{table}.{name}`"


def _amount_problems(amount: Amount) -> Iterator[str]:
    for field, (name, unit) in _FIELDS.items():
        if (value := getattr(amount, field)) > AMOUNT_MAX:
            yield f"`{name}` is {value:,}{unit}; the limit is {AMOUNT_MAX:,}{unit}"
