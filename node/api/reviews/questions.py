"""Asks for the confirmation of an approval, with its review.

A question's `rows` and `notes` are complete without its `review`, for callbacks and clients that show only those.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from node.api.errors import InvalidArgument
from node.api.reviews.changes import changes_of
from node.api.reviews.data import chosen_version, latest_version, other_purposes
from node.api.reviews.job import job_review
from node.api.reviews.linkage import linkage_review
from node.api.reviews.study import study_review
from node.api.reviews.summary import ChosenData
from node.api.session import Question, Review, Session, run_in_thread
from node.api.shapes import Job, JobChanges, Study, StudyReview
from node.api.study.choice import short
from node.api.study.text import disclosures, published_facts
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.folder.first_approvals import Decision, FirstApproval
from node.app.folder.settings import Folder
from node.app.jobs.terms import site_argument_notes
from node.app.tasks.allowlist import Programs
from node.app.text.budgets import NOT_CHARGED
from node.app.text.words import word
from node.base.messages import Message, has_code
from node.base.types import Digest
from node.edge.rpc import topics
from node.edge.rpc.calls import Calls
from node.learning.spec.job import JobSpec

NO_BUDGET = Message.of(
    "This data has no budget to charge. If it is a copy of a data set that has one, the approval will fail."
)


async def confirm_study(session: Session, study: Study, checked: StudyReview, *, allow_without_me: bool) -> None:
    """Ask whether to approve or resume a study with the data that the daemon has checked."""
    id_, privacy, published = short(study["id"]), study.get("privacy"), published_facts(study, checked)
    words = Message.of("Approve study {id} and answer its queries with your data?", id=id_)
    if privacy and privacy["unit"]:
        words = Message.of(
            "Confirm that {unit} identifies a person in your data, and approve study {id}?",
            unit=privacy["unit"],
            id=id_,
        )
    allows_without = allow_without_me or session.settings.org in study["allow_without"]
    notes = (*checked["notes"], *disclosures(study, allows_without=allows_without))
    question = Question(published, "your approval", words=words, notes=notes)
    if study.get("changes_only_data") and not allow_without_me:
        question = _refresh_question(study, checked)
    if study.get("paused"):
        words = Message.of("Accept that risk, and resume study {id} without the excluded persons?", id=id_)
        if privacy:
            words = Message.of("Resume study {id} without the excluded persons?", id=id_)
        question = Question(words=words, notes=notes if allow_without_me else tuple(checked["notes"]))
        # A resumption publishes nothing, and names its data as NAME@NUMBER.
        published, checked = (), checked | {"data": checked["data"].partition("@")[0]}
    data = await chosen_version(session, checked["data"], checked.get("version"))
    # After an approval, the study's own notes describe that approval's data.
    standing = () if session.settings.org in study["sites"] else study["notes"]
    review = study_review(
        study,
        data,
        (*checked["notes"], *standing),
        omitted=checked["choices"].get("omit", ()),
        published=published,
        allows_without=allows_without,
    )
    parties = (*study["owners"], *study["analysts"]) if question.rows else ()
    await _confirm(session, replace(question, review=review, parties=parties), data)


async def confirm_job(
    session: Session,
    job: Job,
    file: Path | str,
    data_set: str,
    environment: str = "",
    basis: bytes = b"",
    site_arguments: Sequence[str] = (),
) -> None:
    """Ask whether to approve a job.

    Raises `DaemonRefused` if the data set's budget does not allow it, and `SiteArgumentError`.
    """
    spec = JobSpec.from_json(job["recipe"])
    choices = spec.checked_site_arguments(site_arguments)
    # An upload is a `Path` in a temporary folder, which means nothing to the approver.
    data = ChosenData(file.name if isinstance(file, Path) else file)
    if data_set:
        latest = await latest_version(session, data_set)
        findings = await run_in_thread(lambda: other_purposes(session, latest, job["purpose"]))
        data = replace(latest, notes=tuple(findings))
    if data.fetched:
        name = session.full_name(data_set)
        warnings = await session.client.call(Calls.review_grants, bytes.fromhex(job["id"]), name, basis)
        data = replace(data, notes=(*data.notes, *warnings))
    charge = ""
    # A running job is approved again only after a restore, and has been charged.
    if job["state"] == "proposed":
        budgeted = data.name if data_set else ""
        charge = await session.client.query(
            topics.PRIVACY_CHARGE, job=job["id"], data=budgeted, org=session.settings.org
        )
    sign_off = SignOff(Folder(session.folder), (await session.client.status()).get("approvers", 1))
    if await run_in_thread(lambda: sign_off.is_barred(job["id"])):
        # The notes can quote the rows that this person chose as the job's proposer.
        job = job | {"notes": []}
    programs = Programs(Folder(session.folder))
    packages = await run_in_thread(lambda: programs.package_notes(spec.encoded, environment))
    job = job | {"notes": [*job["notes"], *packages, *site_argument_notes(choices)]}
    changes = await changes_of(session, Digest(bytes.fromhex(job["id"])))
    await _confirm(session, job_question(job, data, charge, changes), data)


def job_question(job: Job, data: ChosenData, charge: str, changes: JobChanges | None = None) -> Question:
    """The question for a job's approval. Raises `InvalidArgument` if the job has ended."""
    if job["state"] not in ("proposed", "preparing", "training"):
        template = "job {job} cannot be approved, because it has ended ({state})"
        raise InvalidArgument(Message.of(template, job=job["id"][:16], state=word(job["state"])))
    words = Message.of("Approve job {job} and train on your data?", job=job["id"][:16])
    if "evaluation" in job:
        words = Message.of("Approve job {job} and evaluate its model on your data?", job=job["id"][:16])
    if unit := job.get("privacy_unit"):
        template = "This confirms that {unit!r} identifies a person, and publishes its number of values. {question}"
        words = Message.of(template, unit=unit, question=words)
    # Only the approval itself compares the data with budgeted data sets.
    budget = NO_BUDGET if charge.startswith(NOT_CHARGED) else charge
    review = job_review(job, data, (budget, *job["notes"]), changes)
    notes = tuple(dict.fromkeys(filter(None, (charge, *review.warnings))))
    return Question(words=words, notes=notes, review=review, parties=(job["proposer"], *job["participants"]))


async def second_review(
    session: Session, first: FirstApproval, rows: list[tuple[str, str]], *, allows_without: bool
) -> Review | None:
    """The first approver's review of a study, job or linkage, followed by `rows`. None for any other decision."""
    decision, terms = first.decision, dict(first.decision.terms)
    if decision.kind == "linkage" and "options" in decision.arguments:
        return await _second_linkage_review(session, decision, [row for row in rows if row[0] not in terms])
    # A raw transaction names no data.
    if decision.kind not in ("study", "job") or "data" not in terms:
        return None
    data = await chosen_version(session, terms["data"], int(terms["version"]) if "version" in terms else None)
    if decision.kind == "job":
        id_ = Digest(bytes.fromhex(decision.subject))
        review = job_review(await session.client.job(id_), data, first.notes, await changes_of(session, id_))
    else:
        study = await session.client.query(topics.STUDY, study=decision.subject)
        choices = decision.arguments.get("choices", {})
        carried = [name for name in study["omitted"] if name not in choices.get("include", ())]
        omitted = dict.fromkeys((*carried, *choices.get("omit", ())))
        review = study_review(study, data, first.notes, omitted=omitted, allows_without=allows_without)
    added = [(label.capitalize(), text) for label, text in rows if label not in ("data", "version")]
    return replace(review, summary=(*review.summary, *added))


async def _second_linkage_review(session: Session, decision: Decision, rows: list[tuple[str, str]]) -> Review:
    linkage = await session.client.query(topics.LINKAGE, linkage=decision.subject)
    options = decision.arguments["options"]
    read = await session.client.review_linkage(bytes.fromhex(decision.subject), options)
    review = linkage_review(session.settings.org, linkage["proposer"], linkage, options, read)
    return replace(review, summary=(*review.summary, *((label.capitalize(), text) for label, text in rows)))


def _refresh_question(study: Study, checked: StudyReview) -> Question:
    """For a refresh whose terms this member has approved before. It has only the change of data."""
    # These repeat what the earlier approval showed.
    notes = [note for note in checked["notes"] if not has_code(note, "options-kept")]
    published = [*published_facts(study, checked)]
    published += [(f"new levels of {column}", ", ".join(levels)) for column, levels in checked["levels"].items()]
    words = Message.of(
        "Continue study {id} with this data? Its terms are unchanged, and its quota starts again.",
        id=short(study["id"]),
    )
    return Question(tuple(published), "your approval", words=words, notes=tuple(notes))


async def _confirm(session: Session, question: Question, data: ChosenData) -> None:
    """An approval names a data set and takes its latest version, which must not change while the question is open."""
    before = None if data.version is None else await latest_version(session, data.name)
    session.confirm(question)
    if before is not None and await latest_version(session, data.name) != before:
        raise InvalidArgument(f"the versions of {data.name} changed while you read the review; approve again")
