"""Validates the members' tables as approving the job would, before any daemon is started."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from node.learning.data.ranges import outside_recipe
from node.learning.data.summary import summarize
from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec
from node.local.plan import Scenario, Share
from node.local.processes import ClusterError
from node.ml.ports import LearnerError


def check_files(scenario: Scenario, files: Sequence[str], recipe_json: bytes) -> None:
    """Check the files before they are split, so that errors have their row numbers. Raises `ClusterError`."""
    recipe = JobSpec.parse(recipe_json).recipe
    # Only the program can read the data of a job without columns.
    for file in () if recipe.uses_load_data else dict.fromkeys(files):
        path = scenario.folder / file
        with _blaming(str(path)):
            outside = outside_recipe(recipe, read_rows(recipe, path, labelled=True))
        if outside:
            raise ClusterError(f"{path}: " + "; ".join(f"column {name}: {why}" for name, why in outside.items()))


def check_shares(shares: Sequence[Share], recipe_json: bytes) -> None:
    """Check that each member can train on its share of the rows. Raises `ClusterError`."""
    for share in () if JobSpec.parse(recipe_json).recipe.uses_load_data else shares:
        with _blaming(f"{share.org} cannot train on its rows"):
            summarize(recipe_json, share.train)


@contextmanager
def _blaming(subject: str) -> Iterator[None]:
    try:
        yield
    except LearnerError as error:
        raise ClusterError(f"{subject}: {error}") from error
