"""Builds a job that continues a finished one, with its terms, model, scaling and server optimizer."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from node.app.authoring.files.job_proposal import JobFileError, JobProposal
from node.app.authoring.files.protection_tables import default_minimum, narrow_bits
from node.app.authoring.files.recipe_size import ledger_json
from node.app.authoring.files.tree_job import sums_of
from node.app.consent.entries.job_claims import has_foreign_files
from node.app.folder.program_files import shared_store
from node.app.folder.settings import Folder
from node.app.jobs.options import options_from_json
from node.app.jobs.proposal import stage
from node.app.jobs.stored_model import require_intact, require_job_model
from node.base.buffers.mapped import read_or_map
from node.base.buffers.views import Buffer
from node.base.errors import ExplainedError
from node.base.limits import MAX_UPDATE_DEFAULT
from node.base.messages import Message
from node.base.ml.selection import right_direction
from node.base.sandbox.extra_files import ExtraFileError, ExtraFiles
from node.base.types import Digest, OrgId
from node.core.permits import Journal, Kind, Name
from node.engine.training.files import OPTIMIZER_SUFFIX, file_digest
from node.engine.training.starts import stage_start
from node.learning.spec.families import ESTIMATORS_MAX
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_forest, optimizer_digest, start_of
from node.learning.spec.recipe import Recipe
from node.learning.spec.server_optimizers import optimizer_of
from node.learning.spec.settings import BATCHNORM_PROGRESS_VERSION, CHANGES_SINCE, Start
from node.learning.spec.trees import Trees
from node.ledger.contracts.training import JobOptions, JobTerms
from node.ledger.contracts.training.aggregation import BILLION
from node.ledger.contracts.training.types import ROUNDS_MAX
from node.ledger.contracts.training.validation import SECURE_MINIMUM
from node.ledger.protocol import LATEST


class ContinuationError(ExplainedError):
    """The job cannot be continued."""


def continued(
    job: Mapping[str, Any],
    folder: Folder,
    rounds: int | None,
    warn: Callable[[str], None] = lambda _warning: None,
    *,
    resume_schedule: bool = False,
    protocol: int = LATEST,
) -> JobTerms:
    """Return the terms of a job that continues from the result of `job`, given as the JSON of `lepton job show`.

    The other participants fetch the model from this member. Raises `ContinuationError`, `LearnerError`, `OSError`.
    """
    if rounds is not None and not 1 <= rounds <= ROUNDS_MAX:
        raise ContinuationError(
            Message.of("rounds must be from 1 to {limit:,}, not {rounds}", limit=ROUNDS_MAX, rounds=rounds)
        )
    file = _verified_model(job)
    recipe = JobSpec.from_json(job["recipe"]).recipe
    version = recipe.next_version
    if recipe.follows_pytorch:
        # Later versions keep the model's units and modes, and differ only in how they pool BatchNorm statistics.
        version = max(version, BATCHNORM_PROGRESS_VERSION)
    start = start_of(file, version)
    stage_start(folder.models, file)
    start = _start_after(recipe, start, job["model_round"], protocol, resume_schedule=resume_schedule)
    start = _for_protocol(start, protocol, warn, resume_schedule=resume_schedule)
    terms = JobTerms(
        name=job["name"],
        purpose=job["purpose"],
        participants=tuple(OrgId(org) for org in job["participants"]),
        rounds=rounds or job["rounds"],
        minimum=job["minimum"],
        recipe=b"",
        progress_deadline_ms=job["deadline_ms"],
        weight_cap_permille=round(1000 * job["weight_cap"]),
    )
    if not recipe.family.has_tensors:
        return _with_more_trees(terms, recipe.model_copy(update={"start": start}), bytes(file), rounds, warn)
    # The new job has the same guarantee, spread over its own rounds.
    privacy = recipe.privacy and recipe.privacy.model_copy(update={"rounds": terms.rounds})
    metric = recipe.metric
    if metric is not None and (direction := right_direction(JobSpec.from_json(job["recipe"]).selection)):
        # A stored job may have the wrong direction, with which no member could approve the new job.
        metric = metric.model_copy(update={"direction": direction})
        template = "The new job starts from the old one's worst model, and will {direction} `{metric}`."
        warn(Message.finding("metric-direction-corrected", template, direction=direction, metric=metric.name))
    recipe = recipe.model_copy(update={"start": start, "privacy": privacy, "metric": metric})
    return replace(terms, recipe=ledger_json(recipe))


def continued_options(job: Mapping[str, Any]) -> JobOptions:
    """The options for `continued`."""
    options = options_from_json(job)
    if (options.start_with or 0) >= len(job["participants"]):
        # With no more participants than an early start needs, the new job needs them all.
        return replace(options, start_with=None)
    return options


def with_optimizer_state(
    options: JobOptions, job: Mapping[str, Any], folder: Folder, warn: Callable[[str], None]
) -> JobOptions:
    """Add the state of the job's server optimizer, unless the new one differs. Raises `LearnerError`, `OSError`."""
    model = Path(job["model_path"])
    term, earlier = options.server_optimizer, options_from_json(job).server_optimizer
    if term is None or earlier is None or (digest := optimizer_digest(read_or_map(model))) is None:
        return options
    if (term.name, optimizer_of(term).slots) != (earlier.name, optimizer_of(earlier).slots):
        return options
    path = model.with_suffix(OPTIMIZER_SUFFIX)
    if not path.exists() or file_digest(file := read_or_map(path)) != digest:
        template = (
            "the server optimizer would start from zero, because this member does not have its state. To keep it, "
            "first run: {lepton model restore} {job}"
        )
        warn(Message.finding("optimizer-state-missing", template, job=job["id"][:16]))
        return options
    stage_start(folder.models, file)
    return replace(options, server_optimizer=replace(term, start=digest))


def with_masks_for(proposal: JobProposal, count_before: int, warn: Callable[[str], None]) -> JobProposal:
    """Fit a continued job's masks and `minimum` to its participants. The earlier job had `count_before`."""
    terms, options = proposal.terms, proposal.options
    count, aggregation = len(terms.participants), options.aggregation
    if JobSpec.parse(terms.recipe).family.is_exact:
        return proposal
    has_terms_for_masks = aggregation.bits != 8 and options.start_with is None
    if count_before < SECURE_MINIMUM <= count and has_terms_for_masks and not aggregation.is_robust:
        max_update = aggregation.max_update_billionths or round(MAX_UPDATE_DEFAULT * BILLION)
        bits = 32 if aggregation.bits == 24 else aggregation.bits
        aggregation = replace(aggregation, secure=True, bits=bits, max_update_billionths=max_update)
        options = replace(options, aggregation=aggregation)
        warn(
            Message.finding(
                "masks-added", "The new job has {count} participants, so its updates are masked.", count=count
            )
        )
        return JobProposal(replace(terms, minimum=default_minimum(aggregation, count)), options)
    if count_before < SECURE_MINIMUM <= count and aggregation.bits == 8:
        template = (
            "The new job has {count} participants, but its updates are not masked, because it has bits = 8. To mask "
            "them, add: --set aggregation.secure=true"
        )
        warn(Message.finding("masks-ruled-out", template, count=count))
    if aggregation.has_scales and count > count_before:
        # Each participant adds rounding noise.
        aggregation = replace(aggregation, bits=max(aggregation.bits, narrow_bits(count)))
        return replace(proposal, options=replace(options, aggregation=aggregation))
    if terms.minimum <= count:
        return proposal
    if aggregation.secure and count < SECURE_MINIMUM:
        max_update = 0 if options.privacy_cost is None else aggregation.max_update_billionths
        aggregation = replace(aggregation, secure=False, bits=32, max_update_billionths=max_update)
        options = replace(options, aggregation=aggregation, pooled_metrics=())
        warn(too_few_for_masks("updates"))
    return JobProposal(replace(terms, minimum=default_minimum(aggregation, count)), options)


def stage_program(job: Mapping[str, Any], folder: Folder, warn: Callable[[str], None]) -> None:
    """Store the source and shared files of another member's job, which this member serves for the continued one.

    Call it after `continued`, which checks the recipe. Raises `OSError`.
    """
    program = JobSpec.from_json(job["recipe"]).program
    if program is None:
        return
    # Only what the proposer has sent: it may have named the digest of a file that only this member has.
    received = ExtraFiles(store=shared_store(folder), job=job["id"])
    shared: dict[str, Path] = {}
    for name in program.shared:
        try:
            shared[program.files[name]] = received.find(name, program.files[name])
        except ExtraFileError:
            template = (
                "This member has no copy of {name} from {proposer}, so it cannot share that file. Each participant "
                "needs it in the `files` folder under [learning] in node.toml."
            )
            warn(Message.finding("shared-file-missing", template, name=name, proposer=job["proposer"]))
    stage(folder, program, None, shared)


def _verified_model(job: Mapping[str, Any]) -> Buffer:
    """The file of the job's result."""
    if job["model"] is None:
        raise ContinuationError(Message.of("the job has no model yet"))
    if job["model_path"] is None:
        raise ContinuationError(
            Message.of(
                "this member does not have the job's model; to fetch it, run: {lepton model restore} {job}",
                job=job["id"][:16],
            )
        )
    require_intact(Path(job["model_path"]), job["model"], job["id"][:16])
    require_job_model(job, Path(job["model_path"]))
    return read_or_map(Path(job["model_path"]))


def _with_more_trees(
    terms: JobTerms, recipe: Recipe, file: bytes, rounds: int | None, warn: Callable[[str], None]
) -> JobTerms:
    """The terms that add up to `rounds` boosting rounds to the model in `file`."""
    _, forest = open_forest(file)
    assert isinstance(recipe.model, Trees)
    assert forest is not None, "the file has the job's recipe"
    if (rounds or 0) > ESTIMATORS_MAX:
        raise ContinuationError(
            Message.of(
                "rounds must be from 1 to {limit:,} for trees, not {rounds}", limit=ESTIMATORS_MAX, rounds=rounds
            )
        )
    count = len(terms.participants)
    if count < SECURE_MINIMUM <= terms.minimum:
        warn(too_few_for_masks("histograms"))
    model = recipe.model.model_copy(update={"n_estimators": rounds or recipe.model.n_estimators})
    recipe = recipe.model_copy(update={"model": model})
    try:
        sums = sums_of(recipe, len(forest.trees))
    except ValueError as error:
        raise JobFileError(str(error)) from error
    return replace(terms, rounds=sums, minimum=count, recipe=ledger_json(recipe))


def too_few_for_masks(sent: str) -> str:
    """The finding for a job that loses its masks with its participants. `sent` names what they send."""
    template = "The new job's {sent} are not masked, because that needs {count} participants."
    return Message.finding("masks-ruled-out", template, sent=sent, count=SECURE_MINIMUM)


def participants_after(
    previous: Sequence[str], added: Sequence[str], removed: Sequence[str], left: Collection[str] = ()
) -> list[str]:
    """The participants of a job that continues one with `previous`. Raises `ContinuationError`.

    Those who `left` that job have no right to its final model, so they take part only if they are added again.
    """
    if unknown := sorted(set(removed) - set(previous)):
        raise ContinuationError(
            Message.of(
                "cannot leave out {org}: the job's participants are {members}",
                org=unknown[0],
                members=", ".join(previous),
            )
        )
    if both := sorted(set(added) & set(removed)):
        raise ContinuationError(f"{both[0]} cannot be both added and left out")
    remaining = set(previous) - set(left)
    if undecided := sorted(set(previous) - {*remaining, *added, *removed}):
        without = " ".join(f"--without {org}" for org in undecided)
        again = " ".join(f"--participant {org}" for org in undecided)
        raise ContinuationError(
            Message.error(
                "continuation-to-departed",
                "continuing would send the model to members that are no longer in the job: {members}. "
                "To leave them out, add: {without}. To send them the model, an admin can add: {again}",
                members=", ".join(undecided),
                without=without,
                again=again,
            )
        )
    # In `job propose`, the option lists all participants, so omitting some here probably means to remove them.
    if set(added) & remaining and (omitted := sorted(remaining - {*added, *removed})):
        raise ContinuationError(
            f"--participant adds members to the job's participants ({', '.join(previous)}); name only new ones, and "
            f"to remove one, use: --without {omitted[0]}"
        )
    if not (participants := sorted({*previous, *added} - set(removed))):
        raise ContinuationError(Message.of("the job needs at least one participant"))
    return participants


def require_approved(journal: Journal, job: str, inherited: Collection[str]) -> None:
    """Raise `ContinuationError` unless the job's permit names these members, and the stored model is the job's."""
    if has_foreign_files(journal, Digest(bytes.fromhex(job))):
        raise ContinuationError(
            Message.of(
                "the models under the id {job} belong to another job, so a quorum may have forged the ledger's "
                "state. Compare your ledger with those of members that you trust",
                job=job[:16],
            )
        )
    permit = journal.last(Name.of(Kind.JOB, job))
    approved = () if permit is None else permit.orgs
    if unapproved := sorted(set(inherited).difference(approved)):
        raise ContinuationError(
            Message.error(
                "continuation-to-unapproved",
                "continuing would send the model to members that this member has no record of approving for the job: "
                "{members}. Leave them out with --without. To send them the model, an admin can name "
                "every participant with --participant",
                members=", ".join(unapproved),
            )
        )


def _start_after(recipe: Recipe, model: Start, model_round: int, protocol: int, *, resume_schedule: bool) -> Start:
    """The `start` entry of a recipe that continues `recipe` from the model of `model_round`."""
    earlier = recipe.start or Start(sha256=model.sha256, values=model.values)
    total = earlier.rounds + model_round
    position = 0
    if resume_schedule and recipe.family.has_tensors:
        position = earlier.rounds_before + model_round
    steps = None
    if earlier.steps is not None and recipe.training.steps_per_round is not None:
        steps = earlier.steps + model_round * recipe.training.steps_per_round
    counts = {"rounds": total, "schedule_rounds": position, "steps": steps}
    if recipe.start is not None and recipe.family.runs_program:
        return model.model_copy(update={"frozen": earlier.frozen, **counts})
    start = Start(sha256=model.sha256, values=model.values, rounds=position, steps=steps)
    if total != position and _continues_in_data(recipe, protocol):
        return start.model_copy(update=counts)
    return start


def _for_protocol(start: Start, protocol: int, warn: Callable[[str], None], *, resume_schedule: bool) -> Start:
    """Before `CHANGES_SINCE`, a job that counts its earlier rounds also resumes their schedule."""
    if start.schedule_rounds is None or protocol >= CHANGES_SINCE:
        return start
    if not resume_schedule:
        warn(
            Message.of(
                "The network has protocol version {protocol}, so the job's rounds are numbered on, and its schedule "
                "resumes. To start it again, run `{lepton network upgrade}` and continue the job again.",
                protocol=protocol,
            )
        )
    return start.model_copy(update={"schedule_rounds": None})


def _continues_in_data(recipe: Recipe, protocol: int) -> bool:
    """Whether a built-in model needs its earlier rounds for the position in the data, and not only for its schedule."""
    if not recipe.family.has_tensors or recipe.privacy is not None or recipe.training.steps_per_round is None:
        return False
    # Before that version, only a job with a decay counts its earlier rounds.
    return protocol >= CHANGES_SINCE or recipe.training.learning_rate_decay != 1
