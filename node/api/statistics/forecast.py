"""The report of a dry run: a private query's cost and expected noise, from public values only."""

from collections.abc import Sequence

from node.analytics.reports.numbers import number_cell, share_text, text_cell
from node.analytics.reports.private import envelope
from node.analytics.reports.private.noise import NOISE_HEADING, SWAMPED_FROM, noise_share, share_cell
from node.analytics.reports.report import Report, Table
from node.analytics.spec.query import Analysis
from node.api.shapes import Study
from node.api.statistics.spending import Paid, why_unaffordable
from node.api.study.choice import short
from node.base.extras import optional_imports

with optional_imports("numpy"):
    from node.analytics.private.registry import private_procedure_for


def forecast_report(analysis: Analysis, study: Study, paid: Paid | None) -> Report:
    """`paid` is the earlier query whose result the command would show instead of paying."""
    privacy, cost = study["privacy"], analysis.query.cost
    assert privacy is not None
    forecast = private_procedure_for(analysis).forecast(privacy["units"])
    private = {key: value for key, value in privacy.items() if key in ("epsilon", "delta", "unit", "limit")}
    after = privacy["remaining"] - (0 if paid else cost)
    now, then = privacy["remaining_share"], after / privacy["limit"] if after >= 0 else None
    private |= {"cost": cost, "share": cost / privacy["limit"], "remaining_share": now, "remaining_share_after": then}
    shares = [None if se is None else noise_share((sd * sd + se * se) ** 0.5, sd) for _, sd, se in forecast]
    rows = [(*row, share) for row, share in zip(forecast, shares, strict=True)]
    table = Table(
        "Expected noise",
        ("quantity", "noise SD", "sampling SE", NOISE_HEADING),
        tuple(
            (text_cell(name), number_cell(sd, 2), number_cell(se, 2), share_cell(part)) for name, sd, se, part in rows
        ),
    )
    units = f"{privacy['units']:,} {'rows' if privacy['unit'] is None else 'persons'}"
    later = "" if then is None else f", and {share_text(then)} after this query"
    facts = (
        *envelope.privacy_facts(private),
        ("Remaining", f"{share_text(now)} of the budget now{later}"),
        ("Noise share", "the part of a confidence interval's width that is due to noise"),
        (
            "Assumes",
            f"all {units} at {len(analysis.sites)} sites, in groups of equal size. Filters, missing values, rare "
            "levels and needlessly wide ranges make estimates noisier",
        ),
    )
    if paid:
        problem = f"Query {short(paid.query['id'])} has paid for this result, so the command shows it for free."
    else:
        problem = (why := why_unaffordable(study, cost)) and "This would be refused: " + why
    warnings = tuple(filter(None, (problem, _swamping(rows))))
    json = {
        "kind": analysis.query.kind,
        "dry_run": True,
        "private": private,
        "forecast": [
            dict(zip(("quantity", "noise_sd", "sampling_se", "noise_share"), row, strict=True)) for row in rows
        ],
    }
    return Report(f"Dry run of {analysis.query.kind}: nothing was asked or spent", (table,), facts, warnings, json=json)


def is_swamped(share: float | None) -> bool:
    """Whether noise with this share of an interval's width makes a quantity useless."""
    return share is not None and share >= SWAMPED_FROM


def _swamping(rows: Sequence[tuple[str, float, float | None, float | None]]) -> str:
    known = [share for *_, share in rows if share is not None]
    swamped = sum(map(is_swamped, known))
    if not swamped:
        return ""
    return (
        f"Noise would swamp {'the answer' if swamped == len(known) else f'{swamped} of {len(known)} quantities'}: "
        "intervals would be at least four times as wide as without it. Four times the --spend halves the noise. "
        "Otherwise use fewer variables or groups, or an exact study."
    )
