"""Applies the changes of a continued job, and checks before it is proposed that the earlier model still fits."""

import tempfile
from dataclasses import replace
from pathlib import Path

from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.shapes import Job
from node.api.training.continuation_options import Changes
from node.app.authoring.files.job_proposal import JobProposal
from node.app.jobs.changed_terms import changed
from node.base.buffers.mapped import read_or_map
from node.base.buffers.views import Buffer
from node.base.messages import Message
from node.learning.spec.forest_codec import forest_of
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import CHANGES_SINCE
from node.learning.training.initial_model import continue_from


async def with_changes(
    session: Session, proposal: JobProposal, previous: Job, changes: Changes, protocol: int
) -> JobProposal:
    """Change the proposal that continues `previous`, and stage its new code. Raises `ExplainedError`, `OSError`."""
    before = JobSpec.parse(proposal.terms.recipe).recipe
    _require_applicable(changes, before)
    if changes.data is not None:
        changes = replace(changes, data=session.find_file(changes.data))
    path = previous["model_path"]
    assert path is not None, "the proposal starts from it"
    model = await run_in_thread(lambda: read_or_map(Path(path)))
    if not isinstance(before.model, Program):
        return await run_in_thread(lambda: _change_built_in(proposal, changes, model, protocol))
    if protocol < CHANGES_SINCE:
        raise InvalidArgument(
            Message.of(
                "changing a program's job needs protocol version {needed}, but the network has {protocol}. Run "
                "`{lepton network upgrade}`",
                needed=CHANGES_SINCE,
                protocol=protocol,
            )
        )
    # Imported lazily: it loads torch.
    from node.api.training.program_changes import ProgramChange

    with tempfile.TemporaryDirectory(prefix="lepton-continue-") as scratch:
        change = ProgramChange(session, previous["id"], changes, model, Path(scratch))
        return await run_in_thread(lambda: change.apply(proposal, protocol))


def _require_applicable(changes: Changes, recipe: Recipe) -> None:
    family = recipe.family
    if family.is_resident and changes.program is not None:
        raise InvalidArgument("the job runs a training script; give its new version with --script")
    for_scripts = {"--script": changes.script, "--data": changes.data, "an argument after `--`": changes.arguments}
    for option, value in for_scripts.items():
        if value and not family.is_resident:
            raise InvalidArgument(f"{option} applies only to a job with a training script; change this one with --set")
    for option, given in {"--program": changes.program, "--environment": changes.environment}.items():
        if given and not family.runs_program:
            raise InvalidArgument(f"{option} applies only to a job with a program; change this one with --set")


def _change_built_in(proposal: JobProposal, changes: Changes, model: Buffer, protocol: int) -> JobProposal:
    new = changed(proposal, changes.settings, None, protocol)
    recipe = JobSpec.parse(new.terms.recipe).recipe
    preprocessing, parameters = continue_from(recipe, model)
    if not recipe.family.has_tensors:
        forest_of(preprocessing, parameters)
    return replace(new, notes=(*proposal.notes, *new.notes))
