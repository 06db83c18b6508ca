"""Proposes the evaluation of a finished model, and fetches its scores for the proposer."""

import asyncio
import hashlib
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.api.arguments import parse_org
from node.api.errors import InvalidArgument
from node.api.models import is_model_file, read_model
from node.api.session import Session, run_in_thread
from node.api.shapes import Job
from node.api.training.model_files import excluded_tensors
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import call_ref
from node.app.folder.settings import Folder
from node.app.jobs.continuation import require_approved
from node.app.jobs.evaluation import EvaluationProposal, evaluation_terms, stage_model
from node.app.jobs.options import options_from_json
from node.base.buffers.views import Buffer
from node.base.messages import Message
from node.edge.rpc import DaemonRefused, Outcome
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import JobOptions

FETCH_S_MAX: Final = 10
DEFAULT_PURPOSE: Final = "to evaluate a model"


async def propose_evaluation(
    session: Session, model: Path | str, participants: Sequence[str], metrics: Sequence[str], purpose: str
) -> Outcome:
    """See `Jobs.evaluate`."""
    if isinstance(participants, str) or isinstance(metrics, str):
        raise InvalidArgument('participants and metrics must be lists, such as ["east"]')
    if not participants:
        raise InvalidArgument(Message.of("name at least one member that evaluates the model"))
    orgs = [parse_org(org) for org in participants]
    await session.require_members(orgs)
    file, folder = await read_model(session, model), Folder(session.folder)
    job = await _job_of(session, model, file)
    name, options = Path(model).name, JobOptions()
    if job is not None:
        await run_in_thread(lambda: require_approved(journal_of(folder).read(), job["id"], ()))
        name = job["name"]
        purpose = purpose or job["purpose"]
        options = JobOptions(about=options_from_json(job).about)
    purpose = purpose or DEFAULT_PURPOSE
    protocol = (await session.client.status())["protocol"]
    terms = await run_in_thread(
        lambda: evaluation_terms(file, orgs, name=name, purpose=purpose, metrics=metrics, job=job)
    )
    call = EvaluationProposal(terms, options).call(protocol)
    if JobSpec.parse(terms.recipe).family.is_resident and (excluded := excluded_tensors(file)):
        template = (
            "the script keeps tensors such as {name} at each member, so they are untrained at any that did not train it"
        )
        session.report(Message.finding("excluded-layers-missing", template, name=excluded[0]))
    beside = Path(model).parent if is_model_file(model) else None
    await run_in_thread(lambda: stage_model(folder, terms, file, beside))
    if job is not None:
        # The audit trail then shows whose data the model that leaves was trained on.
        await session.require_record("continuing", ref=call_ref("training", *call), job=job["id"])
    return await session.send("training", *call)


async def with_scores(session: Session, job: Job) -> Job:
    """A finished evaluation with its scores, which a proposer that took no part must first fetch."""
    id_ = bytes.fromhex(job["id"])
    cause = Message.of("the participants did not answer in time")
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(FETCH_S_MAX):
                await session.client.restore_model(id_, job["training_round"])
                return await session.client.job(id_)
    except DaemonRefused as refusal:
        cause = str(refusal)
    note = Message.finding("scores-unavailable", "cannot fetch the scores: {cause}", cause=cause)
    return job | {"notes": [*job["notes"], note]}


async def _job_of(session: Session, model: Path | str, file: Buffer) -> Job | None:
    """The job that trained the model. For a file, it is a recent one with that result."""
    if not is_model_file(model):
        return await session.client.job(await session.find("job", str(model).partition("/")[0]))
    digest = await run_in_thread(lambda: hashlib.sha256(file).hexdigest())
    for job in reversed(await session.client.jobs()):
        if job["model"] == digest and job["model_path"] is not None:
            return await session.client.job(bytes.fromhex(job["id"]))
    return None
