"""The validation rows of `lepton spawn`. Its default job has them, so that the dashboard can chart its AUC."""

import hashlib
from dataclasses import replace

from node.app.folder.settings import Folder
from node.app.practice.plan import SCENARIOS, Scenario, Share
from node.app.practice.processes import ProcessCluster
from node.edge.storage import PRIVATE_MODE, write_atomically

DEFAULT_SCENARIO = SCENARIOS / "heart"


def with_validation(scenario: Scenario) -> Scenario:
    """Set `held_out` in the default scenario. A private job is left alone: its noise calls for all the rows."""
    if scenario.folder != DEFAULT_SCENARIO or "privacy" in scenario.settings:
        return scenario
    return replace(scenario, recipe=scenario.recipe | {"held_out": True})


def with_split_keys(shares: list[Share], cluster: ProcessCluster) -> list[Share]:
    """Add the members' keys, so that baselines that stop early do so on the job's validation rows."""
    files = [Folder(cluster.folder(share.org)).split_key for share in shares]
    keys = [file.read_bytes() if file.exists() else b"" for file in files]
    return [replace(share, split_key=key) for share, key in zip(shares, keys, strict=True)]


def seed_splits(scenario: Scenario, cluster: ProcessCluster, seed: int) -> None:
    """Derive the members' split keys from the seed, so that it fixes the result. Users' data keeps secret keys."""
    if scenario.folder == DEFAULT_SCENARIO:
        for org in cluster.orgs:
            key = hashlib.sha256(f"{seed}/{org}".encode()).digest()
            write_atomically(Folder(cluster.folder(org)).split_key, key, mode=PRIVATE_MODE)
