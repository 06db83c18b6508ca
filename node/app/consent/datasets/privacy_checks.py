"""Privacy checks that only the member can make: the ledger reads neither recipes nor rows."""

import os
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import BinaryIO

from node.app.consent.datasets.copies import entries_of, find_copy
from node.app.consent.datasets.exclusions import identities_of
from node.base.ml.ports import LearnerError
from node.base.sandbox.data_folder import DataFolderError, scan
from node.edge.vault import Vault, VaultError, Version
from node.edge.vault.sources import IMAGES
from node.edge.vault.traces import Trace
from node.learning.spec.families import FEDAVG
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import describe_unit
from node.learning.spec.settings import Privacy
from node.ledger.contracts.training import JobView

CHUNK_BYTES = 1 << 20


def why_inconsistent(job: JobView) -> str | None:
    """Why the job's terms may not mean what they appear to; None if they do.

    Budgets and the egress policy trust the privacy cost and unit on the ledger, while the recipe determines the noise
    and the clipping. The proposer chooses both.
    """
    if job.study is not None:
        # The daemon checks a query against its study.
        return None
    spec = JobSpec.of(job)
    settings = _effective_privacy(spec)
    problem: str | None
    if spec.is_ambiguous:
        problem = "its recipe has a duplicate key or is not plain UTF-8 JSON, so it cannot be shown as it would be run"
    elif spec.algorithm != FEDAVG and spec.claims_privacy:
        problem = "its recipe has privacy settings, which its algorithm does not apply"
    elif settings is None:
        problem = None if job.privacy_cost is None else "it claims differential privacy, but its recipe has none"
    elif job.privacy_cost is None:
        problem = "its recipe uses differential privacy, but it declares no cost to the ledger"
    elif job.privacy_cost != settings.cost:
        problem = f"it declares a privacy cost of {job.privacy_cost}, but its recipe spends {settings.cost}"
    elif job.privacy_unit != settings.unit:
        declared, applied = describe_unit(job.privacy_unit), describe_unit(settings.unit)
        problem = f"it declares privacy per {declared} to the ledger, but its recipe has privacy per {applied}"
    elif job.terms.rounds != settings.rounds:
        problem = f"it has {job.terms.rounds} rounds, but its noise is calibrated for {settings.rounds}"
    else:
        problem = None
    return problem and f"The job is inconsistent: {problem}. Ask {job.proposer} to propose it again."


def require_no_budgeted_copy(path: Path, budgeted: Collection[str], vault: Vault, advice: str = "") -> None:
    """Raise `LearnerError` if the file or folder contains a version of one of these data sets, or its original.

    Training on it would bypass their budgets. Blocks, and raises `OSError`.
    """
    try:
        files = scan(path).files if path.is_dir() else {path.name: str(path)}
        sizes = {name: os.path.getsize(file) for name, file in files.items()}
        versions = [each for each in vault.records.history() if vault.full_name(each.name) in budgeted]
        names = {version.name for version in versions}
        with_original = {name for name in names if _contains_original(path, name, vault)}
        for version in versions:
            data = vault.full_name(version.name)
            if version.name in with_original or _contains(files, sizes, version, vault):
                advice = advice or f"to train on it, approve a private job with --dataset {data}"
                raise LearnerError(f"the data is a copy of {data}, which has a privacy budget; {advice}")
    except (DataFolderError, VaultError) as error:
        raise LearnerError(f"cannot compare the data with data sets that have a privacy budget: {error}") from error


def _contains(files: Mapping[str, str], sizes: Mapping[str, int], version: Version | Trace, vault: Vault) -> bool:
    if isinstance(version, Trace):
        entries = [(sizes[name], path) for name, path in files.items()]
        return find_copy(entries, identities_of(vault, [version])) is not None
    if version.kind == IMAGES:
        # By names and sizes: decrypting all images in every round would take longer than training.
        return sum(sizes.values()) >= version.plain_bytes and all(
            sizes.get(file.path) == file.size_bytes for file in vault.files(version)
        )
    for name, path in files.items():
        if sizes[name] == version.plain_bytes:
            with open(path, "rb") as file, vault.inspect(version) as stored:
                if _are_equal(file, stored):
                    return True
    return False


def _contains_original(path: Path, name: str, vault: Vault) -> bool:
    originals = vault.originals.of_data_set(name)
    return bool(originals) and find_copy(entries_of(path), originals) is not None


def _are_equal(first: BinaryIO, second: BinaryIO) -> bool:
    while chunk := first.read(CHUNK_BYTES):
        if chunk != second.read(CHUNK_BYTES):
            return False
    return not second.read(1)


def _effective_privacy(spec: JobSpec) -> Privacy | None:
    """The privacy settings that the training process would apply."""
    try:
        return spec.recipe.privacy
    except LearnerError:
        # The training process rejects it too.
        return None
