"""The review of a study."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from typing import Final

from node.api.reviews.summary import Answers, ChosenData, build_review, columns_used, privacy_risk
from node.api.session import WHO_SEES, Review
from node.api.shapes import Study
from node.api.study.choice import plan_of
from node.api.study.text import HIDDEN_SITES_MIN, WITHOUT_ALLOWED, disclosures, is_exact, term_rows
from node.app.authoring.files.plan_changes import cohort_rows, column_rows
from node.app.text.timestamps import iso
from node.base.messages import Message, has_code

_CHANGING_TERMS: Final = (
    *("state", "waiting for", "suspended or left", "data owners", "may be left out"),
    *("quota", "spent", "remaining", "your omitted columns"),
)
"""Others can change these while the approver reads, which would void the confirmation, or the approval changes them."""
_REFRESH_LABELS: Final = ("Purpose", "Data", WHO_SEES)


def study_review(
    study: Study,
    data: ChosenData | None = None,
    notes: Iterable[str] = (),
    *,
    omitted: Collection[str] = (),
    published: Iterable[tuple[str, str]] = (),
    allows_without: bool = False,
) -> Review:
    """The review of a study with a valid plan. `notes` are on the data, and `published` are its `published_facts`."""
    plan, facts = plan_of(study), dict(published)
    used = [columns_used([name for name in plan.columns if name not in omitted])]
    if omitted:
        used.append(Message.note("review-omitted", "Left out: {columns}.", columns=", ".join(omitted)))
    answers = Answers(used, [*_leaves(study)], [*_seen(study, facts)], [*_until(study)], [*_risk(study)])
    effects = disclosures(study, allows_without=allows_without)
    # Only the general explanations have no code.
    specific = [text for text in effects if text == WITHOUT_ALLOWED or Message(text).code]
    details = [
        *(("", text) for text in effects if text not in specific),
        *(row for row in term_rows(study) if row[0] not in _CHANGING_TERMS),
        *facts.items(),
        *((Message.of("column {name}", name=name), text) for name, text in column_rows(plan)),
        *((Message.of("cohort {name}", name=name), text) for name, text in cohort_rows(plan)),
    ]
    review = build_review(study, data, answers, (*notes, *specific), details)
    return _only_the_change(review) if study.get("changes_only_data") else review


def _only_the_change(review: Review) -> Review:
    """For a refresh. This member has approved the other answers before."""
    changing = tuple(row for row in review.summary if row[0] in _REFRESH_LABELS)
    unchanged = tuple(row for row in review.summary if row[0] not in _REFRESH_LABELS)
    warnings = tuple(sorted(review.warnings, key=lambda note: not has_code(note, "version-changes")))
    return replace(review, summary=changing, warnings=warnings, details=(*unchanged, *review.details))


def _leaves(study: Study) -> Iterator[str]:
    if privacy := study.get("privacy"):
        yield Message.note(
            "review-noisy-sums",
            "Sums with added noise (ε = {epsilon:g}, δ = {delta:g} for all queries), but no rows.",
            epsilon=privacy["epsilon"],
            delta=privacy["delta"],
        )
        return
    yield Message.note("review-sums", "Counts and sums, but no rows.")
    if len(study["owners"]) >= HIDDEN_SITES_MIN:
        yield Message.note("review-sums-masked", "Your sums are masked, unless a query asks for results by site.")
    else:
        yield Message.note("review-sums-unmasked", "With fewer than three data owners, masks cannot hide your sums.")


def _seen(study: Study, facts: dict[str, str]) -> Iterator[str]:
    yield Message.note(
        "review-results-seen",
        "Results go to the analysts ({analysts}) and the data owners ({owners}).",
        analysts=", ".join(study["analysts"]),
        owners=", ".join(study["owners"]),
    )
    yield Message.note("review-result-readers", "At each of them, only admins and assigned analysts see results.")
    if is_exact(study):
        yield Message.note("review-who-queries", "Any person whom an analyst's organisation assigns can ask queries.")
    privacy = study.get("privacy")
    count = facts.get("rows") or facts.get("persons")
    shown = f" ({count})" if count else ""
    if privacy and privacy["unit"]:
        yield Message.note(
            "review-persons-seen", "All members permanently see your number of persons{count}.", count=shown
        )
    elif privacy:
        yield Message.note("review-rows-seen", "All members permanently see your row count{count}.", count=shown)
    else:
        yield Message.note(
            "review-rows-and-missing-seen",
            "All members permanently see your row count{count} and which columns have missing values.",
            count=shown,
        )


def _until(study: Study) -> Iterator[str]:
    # A study expires when its last day ends.
    last_day = iso(study["expires_ms"] - 1).partition("T")[0]
    yield Message.note("review-study-ends", "{date}, or until you withdraw.", date=last_day)
    if study["kinds"]:
        yield Message.note("review-quota", "Up to {count:,} queries can run without asking you.", count=study["quota"])
    else:
        yield Message.note("review-each-query", "Each query needs its own approval.")


def _risk(study: Study) -> Iterator[str]:
    if privacy := study.get("privacy"):
        yield privacy_risk(privacy["unit"])
        return
    if is_exact(study):
        yield Message.note("review-risk-exact", "This study is exact: its analysts could compute individual values.")
    else:
        yield Message.note("review-risk-guarded", "Several results together can reveal a person's values.")
    yield Message.note("review-trust", "Approve only analysts that you would trust with the rows.")
