"""How good a job's models are: what the members report on the ledger, and this member's own figures in full."""

from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from node.base.metrics import STEPS, Evaluation
from node.base.types import OrgId
from node.ledger.contracts.contract import View
from node.ledger.contracts.training import JobView, Phase, figures_of, training_round

ROUNDS_SHOWN_MAX = 200
"""The newest training rounds whose figures are read: a job may have a hundred thousand."""


def read_figures(training: View, job: JobView, own: Mapping[int, Evaluation]) -> list[dict[str, Any]]:
    """One entry for each model that was judged, in the training rounds' order.

    `own` has this member's own figures by training round; nobody else sees them.
    """
    rows = {approval.org: approval.rows for approval in job.approvals}
    entries = []
    for number in sorted({*_newest(job), *(() if job.best is None else (job.best.training_round,))}):
        reported, here = figures_of(training, job.id, number), own.get(number)
        if reported is None and here is None:
            continue
        members = {} if reported is None else {one.org: one.steps / STEPS for one in reported.reported}
        entries.append(
            {
                "training_round": number,
                "is_complete": _is_complete(job, number),
                "together": _mean(members, rows),
                "members": members,
                "here": None if here is None else _own(here),
            }
        )
    return entries


def read_versions(training: View, job: JobView, own: Mapping[int, Evaluation]) -> list[dict[str, Any]]:
    """One entry for each training round that left a model: its digest, who contributed which rows, and its figures."""
    figures = {entry["training_round"]: entry for entry in read_figures(training, job, own)}
    approvals = {approval.org: approval for approval in job.approvals}
    numbers = {*_newest(job), *(() if job.best is None else (job.best.training_round,))}
    entries = []
    for number in sorted(numbers):
        record = training_round(training, job.id, number)
        if record is None or record.model is None:
            continue
        judged = figures.get(number, {})
        entries.append(
            {
                "training_round": number,
                "model": record.model.hex(),
                "is_result": job.result is not None and job.result.training_round == number,
                "together": judged.get("together"),
                "members": judged.get("members", {}),
                "here": judged.get("here"),
                "contributors": {
                    org: {"rows": approvals[org].rows, "data": approvals[org].data.hex()} for org in record.candidates
                },
            }
        )
    return entries


def read_unused_rounds(training: View, job: JobView, org: OrgId) -> list[int]:
    """The newest closed training rounds to which this participant did not contribute; none for other members."""
    if org not in job.terms.participants:
        return []
    records = (training_round(training, job.id, number) for number in _newest(job) if number > 0)
    closed = (record for record in records if record is not None and record.model is not None)
    return [record.training_round for record in closed if org not in record.candidates]


def _newest(job: JobView) -> range:
    last = job.training_round if job.current is not None else -1
    return range(max(0, last - ROUNDS_SHOWN_MAX + 1), last + 1)


def _is_complete(job: JobView, number: int) -> bool:
    """Whether no member may report on this model any more: they do when they commit in the training round after it."""
    if not job.active or number < job.training_round - 1:
        return True
    return job.phase is not Phase.COMMITTING


def _mean(members: Mapping[Any, float], rows: Mapping[Any, int]) -> float | None:
    """Weighted by the members' rows."""
    total = sum(rows[org] for org in members)
    return sum(figure * rows[org] for org, figure in members.items()) / total if total else None


def _own(figures: Evaluation) -> dict[str, Any]:
    return asdict(figures) | {"rows": figures.rows, "headline": figures.headline, "auc_error": figures.auc_error}
