"""The result of `Jobs.draft`."""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from node.base.findings.acceptance import accepting, require_accepted

if TYPE_CHECKING:
    # Imported lazily: it loads pyarrow.
    from node.app.authoring.drafts.job import JobDraft


@dataclass(frozen=True, slots=True)
class Draft:
    """A job drafted from a table or a schema."""

    source: str
    job: "JobDraft"
    accepted: frozenset[str] = frozenset()
    """The findings that were accepted when it was drafted."""
    purpose: str = ""
    """That of the data set from which it was drafted."""

    def text(self, file: Path | str, *, name: str = "", purpose: str = "", epsilon: float | None = None) -> str:
        """Render the job as TOML for editing. `file` is the path that it will be saved under.

        With `epsilon`, the job is differentially private. Raises `FindingError` if its ranges and categories then come
        from the rows, unless `Jobs.draft` was told to accept `ranges-from-rows`.
        """
        label = f"the risk of {self.job.event}" if self.job.event else self.job.label.name
        text = self.job.text(
            source=self.source,
            out=str(file),
            name=name or f"Predict {label}",
            purpose=purpose or self.purpose or f"to predict {label}",
            epsilon=epsilon,
        )
        with accepting(self.accepted):
            require_accepted(self.job.findings(is_private=epsilon is not None))
        return text
