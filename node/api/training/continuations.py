"""Proposes a job that continues a finished one. Importing this module loads the training engine."""

from collections.abc import Sequence
from dataclasses import replace

from node.api.arguments import parse_org
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.shapes import Job
from node.api.training.continuation_changes import with_changes
from node.api.training.continuation_options import Changes
from node.api.training.model_files import require_training
from node.app.authoring.files.job_proposal import JobProposal
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import call_ref
from node.app.folder.settings import Folder
from node.app.jobs.continuation import (
    continued,
    continued_options,
    participants_after,
    require_approved,
    stage_program,
    with_masks_for,
    with_optimizer_state,
)
from node.base.messages import Message
from node.base.types import Digest
from node.core.averaging.round_plan import OBSOLETE_RULE
from node.edge.rpc import Outcome


async def propose_continuation(
    session: Session,
    job: Job,
    rounds: int | None,
    participants: Sequence[str],
    without: Sequence[str],
    changes: Changes,
    *,
    resume_schedule: bool,
) -> Outcome:
    """See `Jobs.continue_from`."""
    previous = require_training(job)
    left = await without_right_to_model(session, previous)
    named = [parse_org(org) for org in participants]
    orgs = participants_after(previous["participants"], named, without, left)
    members = await session.require_members(set(orgs) - set(previous["participants"]))
    if absent := [org for org in orgs if org not in members]:
        options_to_add = " ".join(f"--without {org}" for org in absent)
        template = "{org} is not a member of this network; to continue, add: {options}"
        raise InvalidArgument(Message.of(template, org=absent[0], options=options_to_add))
    folder, say = Folder(session.folder), session.report
    inherited = set(orgs) - {session.settings.org, *named}
    await run_in_thread(lambda: require_approved(journal_of(folder).read(), previous["id"], inherited))
    protocol = (await session.client.status())["protocol"]
    earlier = {**previous, "participants": orgs}
    terms = await run_in_thread(
        lambda: continued(earlier, folder, rounds, say, resume_schedule=resume_schedule, protocol=protocol)
    )
    proposal = with_masks_for(JobProposal(terms, continued_options(earlier)), len(previous["participants"]), say)
    proposal = proposal.for_protocol(protocol)
    if changes != Changes():
        proposal = await with_changes(session, proposal, previous, changes, protocol)
    options = await run_in_thread(lambda: with_optimizer_state(proposal.options, earlier, folder, say))
    # The daemon reuses the files of this member's own proposals.
    if previous["proposer"] != session.settings.org:
        await run_in_thread(lambda: stage_program(previous, folder, say))
    for note in proposal.notes:
        say(note)
    call = replace(proposal, options=options).call(protocol)
    await session.require_record("continuing", ref=call_ref("training", *call), job=previous["id"])
    return await session.send("training", *call)


async def without_right_to_model(session: Session, job: Job) -> set[str]:
    """The other members that have left the job, except those whose daemons left for its obsolete terms."""
    left = set(job["left_out"]) - {session.settings.org}
    had_to_leave = {org for org in left if job["left_out"][org].endswith(OBSOLETE_RULE)}
    if not had_to_leave:
        return left
    # Any member can give that reason, so it counts only for those that have trained the model.
    for version in await session.client.models(Digest(bytes.fromhex(job["id"]))):
        if version["training_round"] == job["model_round"]:
            left -= had_to_leave.intersection(version["contributors"])
    return left
