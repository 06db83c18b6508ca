"""Privacy checks that only the member can make: the ledger reads neither recipes nor rows."""

import hashlib
from collections.abc import Collection
from functools import lru_cache
from pathlib import Path

from node.base.ports import LearnerError
from node.edge.vault import Vault, VaultError
from node.learning.spec.recipe import Privacy, parse_recipe
from node.ledger.contracts.training import JobView

RECIPES_CACHED_MAX = 16


def why_inconsistent(job: JobView) -> str | None:
    """Why the job's privacy cost on the ledger is not what its recipe would spend; None if it is.

    Budgets and the egress policy trust the cost, while the recipe determines the noise. The proposer chooses both.
    """
    settings = _privacy_of(job.terms.recipe)
    if settings is None:
        problem = None if job.privacy_cost is None else "it claims differential privacy, but its recipe has none"
    elif job.privacy_cost is None:
        problem = "its recipe uses differential privacy, but it declares no cost to the ledger"
    elif job.privacy_cost != settings.cost:
        problem = f"it declares a privacy cost of {job.privacy_cost}, but its recipe spends {settings.cost}"
    elif job.terms.rounds != settings.rounds:
        problem = f"it has {job.terms.rounds} rounds, but its noise is calibrated for {settings.rounds}"
    else:
        problem = None
    return problem and f"The job is inconsistent: {problem}. Ask {job.proposer} to propose it again."


def require_no_budgeted_copy(path: Path, budgeted: Collection[str], vault: Vault) -> None:
    """Raise `LearnerError` if the file is identical to a version of one of these data sets. Blocking.

    Training on it would bypass their budgets. Raises `OSError`.
    """
    size = path.stat().st_size
    for version in vault.look()[0]:
        if version.data not in budgeted or version.plain_bytes != size:
            continue
        try:
            with path.open("rb") as file, vault.open(version) as stored:
                digests = {hashlib.file_digest(rows, "sha256").digest() for rows in (file, stored)}  # type: ignore[arg-type]
        except VaultError as error:
            raise LearnerError(f"cannot compare the data with {version.data}, which has a budget: {error}") from error
        if len(digests) == 1:
            raise LearnerError(
                f"the data is a copy of {version.data}, which has a privacy budget; to train on it, approve a private "
                f"job with --dataset {version.data}"
            )


@lru_cache(maxsize=RECIPES_CACHED_MAX)
def _privacy_of(recipe: bytes) -> Privacy | None:
    """Uses the training process's parser, so that no recipe can mean something else there."""
    try:
        return parse_recipe(recipe).privacy
    except LearnerError:
        # The training process rejects it too.
        return None
