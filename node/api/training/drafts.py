"""What `Jobs` returns before a job is proposed: a draft, and the result of its dry run."""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from node.base.findings.acceptance import accepting, require_accepted
from node.ledger.contracts import training

if TYPE_CHECKING:
    # Imported lazily: they load pyarrow and torch.
    from node.app.authoring.drafts.job import JobDraft
    from node.learning.evaluation.dry_run import Trial


@dataclass(frozen=True, slots=True)
class Draft:
    """A job drafted from a table or a schema."""

    source: str
    job: "JobDraft"
    accepted: frozenset[str] = frozenset()
    """The findings that were accepted when it was drafted."""

    def text(self, file: Path | str, *, name: str = "", purpose: str = "", epsilon: float | None = None) -> str:
        """Render the job as TOML for editing. `file` is the path that it will be saved under.

        With `epsilon`, the job is differentially private. Its ranges and categories must then be public knowledge.
        Raises `FindingError` for a finding that the draft was not told to accept.
        """
        with accepting(self.accepted):
            require_accepted(self.job.plan(is_private=epsilon is not None).notes)
        label = f"the risk of {self.job.event}" if self.job.event else self.job.label.name
        return self.job.text(
            source=self.source,
            out=str(file),
            name=name or f"Predict {label}",
            purpose=purpose or f"to predict {label}",
            epsilon=epsilon,
        )


@dataclass(frozen=True, slots=True)
class Tried:
    """The result of a local-only dry run."""

    terms: training.JobTerms
    trial: "Trial"
    secure: bool | Literal["auto"] = False
    """Whether updates would be masked; "auto" if that depends on the network."""
    minimum: int | None = None
    """The job's `minimum`; None if it depends on the network."""
    bits: int = 32
    """The width of an update's values, in the smallest network that suits the job."""
