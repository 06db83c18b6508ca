"""What a worker knows about its script between requests."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from node.learning.script.local_data import trained_on
from node.learning.script.process import ScriptProcess
from node.learning.script.ranks import ScriptRanks
from node.learning.script.site_sums import SiteSums
from node.learning.script.state import State

Launch = tuple[Path, list[str], str, dict[str, str]]
"""A script, its arguments, its data and its environment."""


@dataclass(slots=True)
class Site:
    """The script at this member. The worker sets the fields before each request."""

    local: bytes = b""
    """The tensors that stay at this member, in safetensors format. Training replaces them."""
    kept: bytes = b""
    """The state of what the script lists in `keep`. Training replaces it."""
    warnings: tuple[str, ...] = ()
    """Those of the last round, for the member's status."""
    first_round: int = 1
    """The job's first round, which is later if it resumes another's schedule."""
    origin: str = ""
    """See `Request.origin`."""
    model_round: int | None = None
    """The round of the model that training starts from. None outside a round."""
    end_with: str = "last"
    """What the script passed to `lepton.rounds`."""
    best_round: int | None = None
    """The round of the job's result, once the job has ended with a later round."""
    keeps_modules: bool = False
    """Whether its `keep` lists a module."""
    is_private: bool = False
    """Whether the job has `[privacy]`."""
    untrained: tuple[str, ...] = ()
    """See `Introduction`."""
    tables: tuple[str, ...] = ()
    """The embedding tables that stay at this member."""
    data: str = ""
    """The digest of the data, if there are any."""
    links: Mapping[str, str] = field(default_factory=dict)
    """The files in its working directory."""
    launch: Launch | None = None
    ranks: int = 1
    why_one_rank: str | None = None
    """Why the script doesn't use the member's `workers`."""
    falls_back: bool = False
    """Whether one process takes over if the ranks fail."""
    process: ScriptProcess | ScriptRanks | None = field(default=None, repr=False)
    is_restored: bool = False
    """Whether the running script has had its chance to get `kept`."""
    state: State = field(default_factory=dict, repr=False)
    """The averaged tensors that the script last received or returned."""
    batchnorm_progress: Mapping[str, float] = field(default_factory=dict)
    """That of the last round."""
    has_finite_outputs: bool = True
    """What the model did in the last evaluation."""
    notes: tuple[str, ...] = ()
    """For the approval, on the model with which the script last reached its loop."""
    class_difference: str = ""
    """How the script's classes then differed from the proposal's. Empty if they did not."""
    idle_rounds: int | None = 0
    """The rounds that have changed no parameter since the data was loaded. None once one has."""
    sums: SiteSums = field(default_factory=SiteSums)

    @property
    def is_continued(self) -> bool:
        """Whether the job starts from an earlier job's model."""
        return self.first_round > 1 or bool(self.origin)

    def foreign_tables(self) -> tuple[str, ...]:
        """Those that were trained on other data, and must start afresh."""
        if not self.tables or not self.local:
            return ()
        if self.data and (data := trained_on(self.local)):
            is_foreign = data != self.data
        else:
            # Without both digests, only this job's own tensors are known to fit.
            is_foreign = self.is_continued and (self.model_round or 0) < self.first_round
        return self.tables if is_foreign else ()
