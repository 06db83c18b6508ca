"""Validates the members' tables as approving the job would, before any daemon is started."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

from node.app.practice.plan import Scenario, Share
from node.app.practice.processes import ClusterError
from node.base.ml.ports import LearnerError
from node.learning.data.codes import suspected_codes
from node.learning.data.ranges import outside_recipe
from node.learning.data.summary import summarize
from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec
from node.tables import code_hints, describe_codes


def check_files(scenario: Scenario, files: Sequence[str], recipe_json: bytes) -> None:
    """Check the files before they are split, so that errors have their row numbers. Raises `ClusterError`."""
    recipe = JobSpec.parse(recipe_json).recipe
    suspicions = []
    # Only the program can read the data of a job without columns.
    for file in () if recipe.uses_load_data else dict.fromkeys(files):
        path = scenario.folder / file
        with _blaming(str(path)):
            rows = read_rows(recipe, path, labelled=True, read_as=scenario.read_as.get(file, ()))
        if codes := suspected_codes(recipe, rows):
            org = next(org for org, own in scenario.files.items() if own == file)
            suspicions.append(f"{path}: {describe_codes(codes, prefix=f'{org}:')}")
        elif outside := outside_recipe(recipe, rows):
            raise ClusterError(f"{path}: " + "; ".join(f"column {name}: {why}" for name, why in outside.items()))
    if suspicions:
        raise ClusterError("\n".join(suspicions))


def check_shares(shares: Sequence[Share], recipe_json: bytes) -> list[Share]:
    """Check that each member can train on its share of the rows. Raises `ClusterError`.

    A real value can stand out in a small share. The whole files were checked, so the returned shares confirm it.
    """
    recipe, checked = JobSpec.parse(recipe_json).recipe, []
    if recipe.uses_load_data:
        return list(shares)
    for share in shares:
        with _blaming(f"{share.org} cannot train on its rows"):
            rows = read_rows(recipe, share.train, labelled=True, read_as=share.read_as)
            summarize(recipe_json, share.train, loaded=rows)
        real = code_hints(real=[f"{code.column}={code.value}" for code in suspected_codes(recipe, rows)])
        checked.append(replace(share, read_as=(*share.read_as, *real)))
    return checked


@contextmanager
def _blaming(subject: str) -> Iterator[None]:
    try:
        yield
    except LearnerError as error:
        raise ClusterError(f"{subject}: {error}") from error
