"""Proposes a refused or withdrawn job again. Importing this module loads the training engine."""

from collections.abc import Sequence
from dataclasses import replace

from node.api.errors import InvalidArgument
from node.api.models import read_model
from node.api.session import Session, run_in_thread
from node.api.shapes import Job
from node.api.training.continuations import without_right_to_model
from node.app.authoring.files.job_proposal import JobProposal
from node.app.consent.entries.job_claims import has_proposed
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import call_ref
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.app.jobs.continuation import (
    participants_after,
    require_approved,
    too_few_for_masks,
    with_masks_for,
    with_optimizer_state,
)
from node.app.jobs.proposal import build_start, stage
from node.app.jobs.repeating import runs_program_again, why_not_again
from node.app.tasks.allowlist import Programs
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.edge.rpc import Outcome
from node.edge.rpc.actor import caller
from node.edge.rpc.model_shapes import ModelParent
from node.engine.training.files import file_digest
from node.engine.training.starts import stage_start, start_digest
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import canonical_json
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobView
from node.ledger.contracts.training.validation import SECURE_MINIMUM


async def propose_again(session: Session, job: Job, without: Sequence[str]) -> Outcome:
    """See `Jobs.propose_again`."""
    if why := why_not_again(job, session.settings.org):
        raise InvalidArgument(why)
    if runs_program_again(job) and not (caller().is_admin or caller().via == "command"):
        raise InvalidArgument(Message.of("Proposing this job again runs its program here, which only an admin may do."))
    orgs = participants_after(job["participants"], (), without)
    await session.require_members(orgs)
    earlier = await run_in_thread(lambda: _own_proposal(Folder(session.folder), job["id"]))
    parent = job["parent"]
    if parent is not None:
        await _require_right_to_model(session, parent, orgs)
    proposal = _for_participants(session, earlier, orgs)
    if parent is not None:
        proposal = await _with_start(session, proposal, parent)
    await run_in_thread(lambda: _stage_program(Folder(session.folder), earlier, builds_start=parent is None))
    call = proposal.call((await session.client.status())["protocol"])
    if parent is not None:
        await session.require_record("continuing", ref=call_ref("training", *call), job=parent["job"])
    return await session.send("training", *call)


def _own_proposal(folder: Folder, id_: str) -> JobView:
    """A forged job could name any model of this member as its start, and anyone as a participant."""
    with stored_ledger(folder) as state:
        job = training.job(view(state, training.CONTRACT), Digest(bytes.fromhex(id_)))
    assert job is not None, "the daemon has shown this job"
    if JobSpec.of(job).claims_start and not has_proposed(journal_of(folder).read(), job):
        raise InvalidArgument(
            Message.of("This member has no record of proposing these terms, so it doesn't send their model to anyone.")
        )
    return job


def _stage_program(folder: Folder, job: JobView, *, builds_start: bool) -> None:
    """Stage the source of the job's program, if it has one, and the initial model that the program builds."""
    spec, programs = JobSpec.of(job), Programs(folder)
    program, start = spec.program, None
    if program is None:
        return
    source = program.source or programs.source_of(program.digest)
    if not source or not programs.is_allowed(program):
        raise InvalidArgument(Message.of("The job's program is not allowed here. Propose it from its job file."))
    if builds_start:
        model = program.model_copy(update={"source": source})
        recipe = spec.recipe.model_copy(update={"model": model, "start": None})
        start = build_start(canonical_json(recipe.model_dump()), folder.root, None)
        if start is None or file_digest(start) != start_digest(job):
            raise InvalidArgument(
                Message.of("The program now builds another initial model. Propose the job from its job file.")
            )
    stage(folder, program, start, {})


async def _require_right_to_model(session: Session, parent: ModelParent, orgs: Sequence[str]) -> None:
    """An analyst may propose a job again, but only an admin may send a model to members that don't have it."""
    trained = await session.client.job(bytes.fromhex(parent["job"]))
    others = set(orgs) - {session.settings.org}
    entitled = set(trained["participants"]) - await without_right_to_model(session, trained)
    if added := sorted(others - entitled):
        template = (
            "The job would send its parent model to {members}, which only an admin may do. Leave them out, or have an "
            "admin continue the parent job with them."
        )
        raise InvalidArgument(Message.of(template, members=", ".join(added)))
    journal = await run_in_thread(journal_of(Folder(session.folder)).read)
    require_approved(journal, trained["id"], others)


def _for_participants(session: Session, job: JobView, orgs: Sequence[str]) -> JobProposal:
    """The job's proposal for these participants. Only terms that depend on their number change."""
    count = len(orgs)
    terms = replace(job.terms, participants=tuple(map(OrgId, orgs)))
    options = job.options
    if job.exact and job.aggregation.secure and count < SECURE_MINIMUM:
        session.report(too_few_for_masks("histograms"))
    if (options.start_with or 0) >= count:
        options = replace(options, start_with=None)
    proposal = with_masks_for(JobProposal(terms, options), len(job.terms.participants), session.report)
    # The default for fewer participants could be lower than their number requires.
    return replace(proposal, terms=replace(terms, minimum=min(terms.minimum, count)))


async def _with_start(session: Session, proposal: JobProposal, parent: ModelParent) -> JobProposal:
    """Stage the parent model again, and the state of its server optimizer if the job had that."""
    folder = Folder(session.folder)
    model = await read_model(session, f"{parent['job']}/{parent['training_round']}")
    await run_in_thread(lambda: stage_start(folder.models, model))
    optimizer = proposal.options.server_optimizer
    if optimizer is None or optimizer.start is None:
        return proposal
    id_ = bytes.fromhex(parent["job"])
    # The parent model need not be its job's result.
    path = await session.client.restore_model(id_, parent["training_round"])
    trained = {**await session.client.job(id_), "model_path": path}
    fresh = replace(proposal.options, server_optimizer=replace(optimizer, start=None))
    options = await run_in_thread(lambda: with_optimizer_state(fresh, trained, folder, session.report))
    return replace(proposal, options=options)
