"""The result of `Jobs.draft`."""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from node.base.findings.acceptance import accepting, require_accepted
from node.base.messages import Message, plain

if TYPE_CHECKING:
    # Imported lazily: it loads pyarrow.
    from node.app.authoring.drafts.job import JobDraft

_NAMED_CHARACTERS_MAX = 70
"""Of a column in the job's name, which may have 100."""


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
        default_name, default_purpose = default_texts(self)
        text = self.job.text(
            source=self.source,
            out=str(file),
            name=name or plain(default_name),
            purpose=purpose or plain(default_purpose),
            epsilon=epsilon,
        )
        with accepting(self.accepted):
            require_accepted(self.job.findings(is_private=epsilon is not None))
        return text


def default_texts(draft: Draft) -> tuple[str, str]:
    """The name and the purpose of a job whose author gives none."""
    label = draft.job.label.name[:_NAMED_CHARACTERS_MAX]
    if draft.job.event:
        label = Message.of("the risk of {event}", event=draft.job.event[:_NAMED_CHARACTERS_MAX])
    return Message.of("Predict {label}", label=label), draft.purpose or Message.of("to predict {label}", label=label)
