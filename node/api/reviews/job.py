"""The review of a training job."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from rich import filesize

from node.api.reviews.evaluation import evaluation_answers
from node.api.reviews.summary import Answers, ChosenData, build_review, columns_used, privacy_risk
from node.api.session import Review
from node.api.shapes import Job, JobChanges
from node.api.training.files import NOTABLE_DOWNLOAD_BYTES_MIN
from node.app.authoring.files.about_table import about_rows
from node.app.jobs import evaluation_text, protections
from node.app.jobs.terms import applicable_terms, constraint_rows, describe_terms, series_rows
from node.base.messages import Message, has_code
from node.base.ml.ports import LearnerError
from node.learning.spec.columns import Survival
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import counted_noun
from node.learning.spec.shared_tables import SHARED_TABLES
from node.learning.spec.site_arguments import describe_declared
from node.learning.spec.statistics import waived_protections

_LIMITS: Final = (
    *(protections.LARGE_DELTA, protections.REPRODUCIBLE, protections.PRIVATE_SCRIPT),
    *(protections.ONE_CONTRIBUTOR, protections.TWO_CONTRIBUTORS, protections.SIXTEEN_BITS, protections.MEASURED),
    *(evaluation_text.VISIBLE, evaluation_text.TRAINED_HERE),
    *(protections.SUMS_COMPUTED, protections.SUMS_EXACT, protections.SUMS_UNMASKED, protections.SUMS_ALONE),
    SHARED_TABLES,
)
"""The sentences on a job's protections that say that they are weaker than they seem."""


def job_review(
    job: Job, data: ChosenData | None = None, notes: Iterable[str] = (), changes: JobChanges | None = None
) -> Review:
    """The review of a job. `notes` are on the data and on what the approval charges."""
    spec, recipe = JobSpec.from_json(job["recipe"]), None
    with suppress(LearnerError):
        recipe = spec.recipe
    columns = [] if spec.claims_program else columns_read(spec)
    reads_all = Message.note("review-program-reads", "The job's program can read all rows and columns.")
    used = columns_used(columns) if columns else reads_all
    warnings = [*notes]
    leaves = [*_leaves(job, spec), *(note for note in warnings if has_code(note, "job-footprint"))]
    answers = Answers([used], leaves, [*_seen(job)], [_until(job)], [*_risk(job, spec)])
    if "evaluation" in job:
        answers = evaluation_answers(job, spec, used)
    details = [("id", job["id"]), *about_rows(job.get("about", {}))]
    if recipe is not None:
        warnings += waived_protections(recipe)
    if spec.program is not None and sum(spec.program.shared.values()) >= NOTABLE_DOWNLOAD_BYTES_MIN:
        template = "Approving downloads up to {size} of extra files from {proposer}."
        size = filesize.decimal(sum(spec.program.shared.values()))
        warnings.append(Message.of(template, size=size, proposer=job["proposer"]))
    if spec.site_arguments:
        template = "Each participant may set these arguments of the script for its own site: {arguments}."
        warnings.append(Message.of(template, arguments=describe_declared(spec.site_arguments)))
    for line in protections.describe(job):
        sentences = {text: Message.of(text, **line.values) for text in line.sentences}
        warnings += _protection_findings(sentences)
        details.append((protections.TOPICS[line.topic], Message(" ").join(sentences.values())))
    details += [*describe_terms(job), *series_rows(spec), *constraint_rows(spec)]
    if columns:
        details.append(("columns", ", ".join(columns)))
    if changes is None or changes["since"] is None:
        return build_review(job, data, answers, warnings, details)
    review = build_review(job, data, answers, [*changes["warnings"], *warnings], details)
    return replace(review, changes=changes)


def _protection_findings(sentences: Mapping[str, str]) -> list[str]:
    """At most one finding about a protection, given its sentences by their templates."""
    if protections.PRIVACY_INVALID in sentences:
        return [Message.finding("privacy-terms-invalid", "{cause}", cause=sentences[protections.PRIVACY_INVALID])]
    limits = [sentence for template, sentence in sentences.items() if template in _LIMITS]
    if not limits:
        return []
    return [Message.finding("protection-limited", "{limits}", limits=Message(" ").join(limits))]


def columns_read(spec: JobSpec) -> list[str]:
    """Every column that the job reads, also those that are not inputs of the model. Empty if that is unknown."""
    try:
        recipe = spec.recipe
    except LearnerError:
        return []
    event = recipe.label.event if isinstance(recipe.label, Survival) else None
    unit = None if recipe.privacy is None else recipe.privacy.unit
    inputs = [column.name for column in recipe.columns]
    names = (*inputs, recipe.label_name, event, spec.weight_column, spec.split_column, unit, *recipe.series_columns)
    return [name for name in dict.fromkeys(names) if name]


def _leaves(job: Job, spec: JobSpec) -> Iterator[str]:
    if spec.family.sums_histograms:
        yield Message.note("review-histograms", "Sums over groups of your rows (histograms), but no rows.")
    elif privacy := job["privacy"]:
        yield Message.note(
            "review-noisy-updates",
            "Model updates with added noise (ε = {epsilon:g}, δ = {delta:g} for the whole job), but no rows.",
            epsilon=privacy["epsilon"],
            delta=privacy["delta"],
        )
    else:
        yield Message.note("review-updates", "Model updates that are computed from your rows, but no rows.")
    if job["aggregation"]["secure"]:
        yield Message.note("review-updates-masked", "What you send is masked.")
    elif len(job["participants"]) > 1:
        yield Message.note("review-updates-unmasked", "What you send is not masked from other participants.")
    if spec.reports_crashes and len(job["participants"]) > 1:
        yield Message.note(
            "review-crashes",
            "If the program crashes, the proposer gets the error's class and line, unless [egress] forbids it.",
        )


def _seen(job: Job) -> Iterator[str]:
    members = ", ".join(job["participants"])
    yield Message.note(
        "review-model-seen", "The participants ({members}) get the model, and can pass it on.", members=members
    )
    noun = counted_noun(job.get("privacy_unit"))
    if noun == "persons":
        yield Message.note(
            "review-persons-seen", "All members permanently see your number of persons{count}.", count=""
        )
    elif noun == "groups":
        yield Message.note("review-groups-seen", "All members permanently see your number of groups.")
    elif job.get("pooled_metrics"):
        yield Message.note(
            "review-pooled-scores-seen",
            "All members permanently see your row count, and the best model's rounded mean score. Participants see "
            "the exact weighted means of {metrics}.",
            metrics=", ".join(job["pooled_metrics"]),
        )
        if JobSpec.from_json(job["recipe"]).claims_program:
            yield Message.of(evaluation_text.RISK_RATIO)
    elif JobSpec.from_json(job["recipe"]).holds_out and not job["privacy"] and not job.get("boosting"):
        yield Message.note("review-scores-seen", "All members permanently see your row count and validation scores.")
    else:
        yield Message.note("review-rows-seen", "All members permanently see your row count{count}.", count="")


def _until(job: Job) -> str:
    rounds = applicable_terms(job)["rounds"]
    return Message.note("review-job-ends", "Round {count:,} at the latest, or until you leave.", count=rounds)


def _risk(job: Job, spec: JobSpec) -> Iterator[str]:
    if spec.claims_program:
        yield Message.note("review-risk-program", "A dishonest program could hide rows in its updates.")
    if spec.family.sums_histograms:
        yield Message.note("review-risk-trees", "Over many trees, participants can piece together rows.")
    elif job["privacy"]:
        yield privacy_risk(job.get("privacy_unit"))
    else:
        yield Message.note("review-risk-updates", "The updates and the model can reveal information about a person.")
    if spec.has_history and not job["privacy"]:
        yield Message.note(
            "review-risk-history",
            "History features copy a row's values to later rows, so a column's statistics can describe a single row.",
        )
    if spec.corrects_naive_rule and not job["privacy"]:
        yield Message.note(
            "review-risk-scales", "Rows of your larger series weigh more, up to ten times your average row."
        )
