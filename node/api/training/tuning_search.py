"""Interprets the arguments of `Models.finetune`. The daemon must not import this module, which can load torch."""

from node.api.errors import InvalidArgument
from node.api.shapes import Job
from node.app.authoring.files.job_forms import form_of
from node.learning.evaluation.finetuning import default_rounds
from node.learning.evaluation.reports import Search
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.settings import LEARNING_RATE_MAX
from node.ledger.contracts.training import ROUNDS_MAX


def check_search(rounds: int | None, learning_rate: float | None) -> None:
    """Raise `InvalidArgument` for values that suit no model."""
    if rounds is not None and not 1 <= rounds <= ROUNDS_MAX:
        raise InvalidArgument(f"--rounds must be from 1 to {ROUNDS_MAX}, got {rounds}")
    if learning_rate is not None and not 0 < learning_rate <= LEARNING_RATE_MAX:
        raise InvalidArgument(f"--learning-rate must be above 0 and at most {LEARNING_RATE_MAX}, got {learning_rate}")


def search_for(job: Job, model: str, rounds: int | None, learning_rate: float | None) -> Search:
    """The search for this job's model, with its default number of rounds. Raises `InvalidArgument`."""
    spec = JobSpec.from_json(job["recipe"])
    spec.family.require(Feature.FINETUNE, InvalidArgument, model=model)
    earlier = spec.start.rounds if spec.start else 0
    default = default_rounds(form_of(spec.family).file_rounds(spec.recipe, job["rounds"]) + earlier)
    if spec.family.tuning_limits is not None:
        rounds_max, rate_max = spec.family.tuning_limits
        if (rounds or 0) > rounds_max or (learning_rate or 0) > rate_max:
            raise InvalidArgument(
                f"for {spec.family.name}, --rounds must be at most {rounds_max}, and --learning-rate {rate_max}"
            )
        default = min(default, rounds_max)
    return Search(rounds or default, learning_rate)
