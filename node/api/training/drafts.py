"""The results of drafting a job and of trying it out."""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from node.ledger.contracts import training

if TYPE_CHECKING:
    # Imported lazily: they load pyarrow and torch.
    from node.authoring.drafts.job import JobDraft
    from node.learning.evaluation.dry_run import Trial


@dataclass(frozen=True, slots=True)
class Draft:
    """A job drafted from a table or a schema."""

    source: str
    job: "JobDraft"

    def text(self, file: Path | str, *, name: str = "", purpose: str = "", epsilon: float | None = None) -> str:
        """Render the job as TOML for editing. `file` is the path that it will be saved under.

        With `epsilon`, the job is differentially private. Its ranges and categories must then be public knowledge.
        """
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
