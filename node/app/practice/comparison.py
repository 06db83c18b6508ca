"""Compares the federated model with local-only and centralized baselines.

`lepton spawn` can do this, because it has every member's data. Its baselines have the same job and trainer as the
simulator's centralized one, but are scored on test rows that no member has seen, instead of the validation rows.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import chdir, contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from statistics import mean

from node.app.authoring.files.baseline_job import baseline_job
from node.app.practice.plan import Scenario, Share, job_of
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import judge
from node.learning.spec.recipe import FILES_VARIABLE


@dataclass(frozen=True, slots=True)
class MemberComparison:
    """One member's test metrics. The local-only ones are None if that model could not be trained."""

    org: str
    alone: Evaluation | None
    """The local-only model on the member's test set."""
    together: Evaluation
    """The federated model on the member's test set."""
    alone_everywhere: Evaluation | None
    """The local-only model on the combined test set."""


@dataclass(frozen=True, slots=True)
class Comparison:
    """The test metrics of a run."""

    members: tuple[MemberComparison, ...]
    together: Evaluation
    """The federated model on the combined test set."""
    pooled: Evaluation
    """The centralized model on the combined test set."""

    @property
    def alone_aucs(self) -> list[float]:
        """The AUC of each local-only model on the combined test set, where defined."""
        results = [member.alone_everywhere for member in self.members]
        return [result.auc for result in results if result is not None and result.auc is not None]

    @property
    def auc_macro(self) -> float | None:
        """The federated model's AUC, macro-averaged over the members' test sets, where defined."""
        aucs = [member.together.auc for member in self.members if member.together.auc is not None]
        return mean(aucs) if aucs else None


@contextmanager
def program_output(log: Path, say: Callable[[str], None]) -> Iterator[None]:
    """Write what is printed inside the block to `log`, which is kept only if anything was."""
    try:
        with log.open("w", encoding="utf-8") as file, redirect_stdout(file), redirect_stderr(file):
            yield
    finally:
        if log.stat().st_size:
            say(f"The program's output from the baselines is in {log}")
        else:
            log.unlink()


@contextmanager
def program_files(folder: Path, say: Callable[[str], None]) -> Iterator[None]:
    """Make `folder` the working directory inside the block. It is kept only if anything was written."""
    folder.mkdir()
    try:
        with chdir(folder):
            yield
    finally:
        if any(folder.iterdir()):
            say(f"The program's files from the baselines are in {folder}")
        else:
            folder.rmdir()


def measure(
    scenario: Scenario,
    shares: Sequence[Share],
    rounds: int,
    federated_model: bytes,
    progress: Callable[[str, int, int], None],
    say: Callable[[str], None],
) -> Comparison | None:
    """Train the baselines and evaluate all models. None if a member has no test set. Raises `LearnerError`.

    `progress` receives a description, the number of finished baselines and their total. `say` prints a warning.
    """
    # A script trains only in its own loop, which has one member's data.
    if not scenario.has_baselines or scenario.spec.family.is_resident:
        return None
    if any(share.held_out is None for share in shares):
        say("No baselines: each member's data must be a table, or a folder with train/ and test/ and no links.")
        return None
    # The scenario's program is trusted, because the user supplied it.
    os.environ.setdefault(FILES_VARIABLE, str(scenario.folder))
    document = job_of(scenario) | {"rounds": rounds}
    recipe = baseline_job(scenario.folder, document, scenario.spec).proposal.terms.recipe
    members = []
    for index, share in enumerate(shares):
        progress("Local-only baselines", index, len(shares) + 1)
        model = _train_local_only(recipe, share, rounds, say)
        members.append(
            MemberComparison(
                share.org,
                alone=None if model is None else _evaluate(model, [share]),
                together=_evaluate(federated_model, [share]),
                alone_everywhere=None if model is None else _evaluate(model, shares),
            )
        )
    progress("Centralized baseline", len(shares), len(shares) + 1)
    pooled = train_baseline(recipe, [share.train for share in shares], rounds, [share.split_key for share in shares])
    return Comparison(tuple(members), _evaluate(federated_model, shares), _evaluate(pooled, shares))


def _train_local_only(recipe: bytes, share: Share, rounds: int, say: Callable[[str], None]) -> bytes | None:
    try:
        return train_baseline(recipe, [share.train], rounds, [share.split_key])
    except LearnerError as error:
        say(f"No local-only baseline for {share.org}: {error}")
        return None


def _evaluate(model: bytes, shares: Sequence[Share]) -> Evaluation:
    files = [share.held_out for share in shares if share.held_out is not None]
    return judge(model, files, [share.history_rows for share in shares])
