"""Parts `privacy-...`: the accuracy cost of robust aggregation, differential privacy, secure aggregation and 8 bits.

Every metric is an AUC on the members' combined test rows, averaged over three seeds. A seed chooses the test rows, the
initial model and which members attack. The privacy noise is never seeded, so that metric varies between runs.
"""

import asyncio
from dataclasses import replace
from pathlib import Path
from statistics import mean

from node.app.practice.plan import member_names, partition_rows, read_scenario
from node.app.practice.protections import Protections, protect
from tests.bench.metrics import Metric
from tests.bench.progress import progress
from tests.tools.poisoning import ATTACKS

SEEDS = range(3)
EPSILON = 4
ATTACKERS = ((1, 4), (2, 7))
"""Pairs of (malicious members, all members)."""
METRICS = ("private_auc", "secure_auc_difference", "eight_bit_auc_difference")
ENCODING_METRICS = METRICS[1:]


async def measure_privacy(root: Path, name: str, metrics: tuple[str, ...] = METRICS) -> list[Metric]:
    """Measure `METRICS` or only `ENCODING_METRICS` on a built-in scenario."""
    trials = _Trials(root, name)
    results = [] if metrics == ENCODING_METRICS else [await _noise(trials)]
    plain = mean(await trials.aucs({}))
    secure, narrow = mean(await trials.aucs({"secure": True})), mean(await trials.aucs({"bits": 8}))
    results += [
        (abs(secure - plain), {"plain_auc": plain, "secure_auc": secure}),
        # A small model's leaves hold padding and keep all their bits, so report whether anything was rounded.
        (abs(narrow - plain), {"eight_bit_auc": narrow, "eight_bit_leaves": trials.narrow_leaves}),
    ]
    return [Metric(f"{name}_{metric}", *result) for metric, result in zip(metrics, results, strict=True)]


async def measure_attacks(root: Path, name: str) -> list[Metric]:
    """The trimmed mean's AUC under the worst attack, on a built-in scenario."""
    trials, trimmed = _Trials(root, name), {"rule": "trimmed_mean"}
    attacked = {
        f"{attack}_{malicious}_of_{members}_auc": mean(await trials.aucs(trimmed, members, ATTACKS[attack], malicious))
        for malicious, members in ATTACKERS
        for attack in ATTACKS
    }
    references = {
        "no_attack_auc": mean(await trials.aucs(trimmed)),
        "fedavg_attacked_auc": mean(await trials.aucs({}, 4, ATTACKS["inner_product"], 1)),
    }
    return [Metric(f"{name}_trimmed_worst_auc", min(attacked.values()), attacked | references)]


async def _noise(trials: _Trials) -> tuple[float, dict[str, float]]:
    aucs = await trials.aucs({}, epsilon=EPSILON)
    return mean(aucs), {f"seed_{seed}_auc": auc for seed, auc in zip(SEEDS, aucs, strict=True)}


class _Trials:
    """Runs variants of one scenario's job, on the same rows as `lepton spawn --seed`."""

    def __init__(self, root: Path, name: str) -> None:
        self._root, self._scenario = root, read_scenario(name)
        self._shares = {}
        self.narrow_leaves = 0
        """How many leaves of the latest job's updates had 8 bits per value."""

    async def aucs(self, aggregation, members=None, attack=None, malicious=0, epsilon=None) -> list[float]:
        """Return the AUC for each seed."""
        # Imported here, so that the other parts run without torch in memory.
        from tests.tools.federation import Federation

        scenario = replace(self._scenario, settings={"aggregation": {"secure": False, **aggregation}})
        scenario = protect(scenario, Protections(epsilon=epsilon))
        names = member_names(scenario, members)
        progress(f"{len(names)} members, {malicious} malicious, epsilon {epsilon}, aggregation {aggregation}")
        aucs = []
        for seed in SEEDS:
            if (key := f"{len(names)}-{seed}") not in self._shares:
                self._shares[key] = partition_rows(scenario, names, self._root / key, seed)
            federation = Federation(scenario, self._shares[key], seed)
            attackers = [(seed * malicious + index) % len(names) for index in range(malicious)]
            aucs.append((await asyncio.to_thread(federation.run, attack, attackers)).auc)
            blocks = federation.layout.blocks(0, federation.layout.count)
            self.narrow_leaves = sum(block.stop - block.start for block in blocks if block.is_narrow)
        return aucs
