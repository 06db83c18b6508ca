"""Runs a job in one process with Lepton's own training, encoding and aggregation, but no ledger or network."""

import os
from collections.abc import Collection, Sequence
from functools import partial
from types import SimpleNamespace

import numpy as np
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from node.app.authoring.files.jobfile import read_proposal
from node.app.practice.plan import Scenario, Share, job_of
from node.base.ml.metrics import Evaluation
from node.base.types import ZERO_DIGEST
from node.core.averaging.fedavg import Application, Dither, flat
from node.core.averaging.sum import Layout, Total, reduce_range
from node.core.averaging.sum.masks import Masker, Unmasker
from node.core.averaging.sum.shares import SecureRound, derive_seeds, revealed_seeds
from node.learning.data.examples import read_all_rows, read_rows
from node.learning.data.features import statistics_of, training_data
from node.learning.data.persons import person_indices, published_count, with_persons
from node.learning.evaluation.scoring import evaluate_rows
from node.learning.spec.job import JobSpec
from node.learning.spec.statistics import combine
from node.learning.training.initial_model import prepare_from
from node.learning.training.model import train
from node.learning.training.start_model import with_start_file
from node.ledger.contracts.training.leaves import LEAF_VALUES_MAX, leaf_values, leaf_width
from node.ledger.contracts.training.phases import exponent_after
from node.ledger.contracts.training.weights import weights_of
from node.ledger.protocol import LATEST
from tests.tools.averaging import encode_update
from tests.tools.poisoning import Attack


class Federation:
    """A scenario's job, prepared on its members' rows. The model must have no BatchNorm layers."""

    def __init__(self, scenario: Scenario, shares: Sequence[Share], seed: int) -> None:
        job = job_of(scenario) | {"recipe": scenario.recipe | {"seed": seed}}
        proposal = read_proposal(scenario.folder, job=job, count=len(shares), protocol=LATEST)
        self._terms, self._aggregation = proposal.terms, proposal.aggregation
        self._orgs = tuple(share.org for share in shares)
        recipe, start = with_start_file(JobSpec.parse(self._terms.recipe).recipe)
        rows = [with_persons(recipe, read_rows(recipe, share.train, labelled=True), share.train) for share in shares]
        self._test_rows = read_all_rows(recipe, [share.held_out for share in shares])
        blobs = {org: statistics_of(recipe, own) for org, own in zip(self._orgs, rows, strict=True)}
        self._preprocessing, self._initial = prepare_from(recipe, combine(recipe, blobs), start)
        self._data = [training_data(self._preprocessing, own) for own in rows]
        self._persons = [person_indices(own) for own in rows]
        self._weights = weights_of([published_count(own) for own in rows], self._terms.weight_cap_permille)
        size = self._preprocessing.length, len(shares), LEAF_VALUES_MAX
        self.layout = Layout(self._preprocessing.length, leaf_width(*size), leaf_values(*size), self._aggregation)

    def run(self, attack: Attack | None = None, malicious: Collection[int] = ()) -> Evaluation:
        """Train for all rounds, and evaluate on all members' test rows. `malicious` are the attackers' indices."""
        model, exponent = flat(self._initial), self._aggregation.fixed_exponent
        exponent = self._terms.exponent if exponent is None else exponent
        for number in range(1, self._terms.rounds + 1):
            trained = [
                self._train(index, model, number, index in malicious and attack.flips_labels)
                for index in range(len(self._orgs))
            ]
            honest = np.array([new - model for index, new in enumerate(trained) if index not in malicious])
            for index in malicious:
                trained[index] = model + attack.forge(trained[index] - model, honest)
            model, exponent = self._aggregate(model, trained, number, exponent)
        return evaluate_rows(self._preprocessing, model.tobytes(), self._test_rows)

    def _train(self, index: int, base: np.ndarray, number: int, flips_labels: bool) -> np.ndarray:
        features, labels, weights = self._data[index]
        new, _ = train(
            self._preprocessing,
            base.tobytes(),
            features,
            1 - labels if flips_labels else labels,
            weights,
            persons=self._persons[index],
            training_round=number,
            stream=self._orgs[index],
            progress=lambda _line: None,
        )
        return flat(new)

    def _aggregate(self, base, trained, number: int, exponent: int) -> tuple[np.ndarray, int]:
        """Return the round's model and the next round's exponent."""
        layout, seeds = self.layout, [os.urandom(32) for _ in self._orgs]
        maskers, unmasker = [{}] * len(seeds), None
        if self._aggregation.secure:
            maskers, unmasker = self._masks(seeds, number, exponent)
        encoded = [
            encode_update(layout, base, new, exponent, seed, **masker)
            for new, seed, masker in zip(trained, seeds, maskers, strict=True)
        ]
        inputs = [[each.update.leaves(*chunk) for chunk in layout.chunks(0, layout.count)] for each in encoded]
        result = reduce_range(layout, 0, layout.count, inputs, self._weights)
        model = np.empty_like(base)
        Application(base, Total(layout, [result], self._weights, unmasker), exponent, model).apply_all()
        commitments = [
            SimpleNamespace(org=org, peak_exponent=each.peak_exponent)
            for org, each in zip(self._orgs, encoded, strict=True)
        ]
        record = SimpleNamespace(exponent=exponent, candidates=self._orgs, commitments=commitments)
        return model, exponent_after(record, self._aggregation)

    def _masks(self, seeds: Sequence[bytes], number: int, exponent: int) -> tuple[list[dict], Unmasker]:
        orgs, max_update = self._orgs, self._aggregation.max_update_billionths / 1e9
        round_ = SecureRound(ZERO_DIGEST, number, ZERO_DIGEST, orgs, self._terms.minimum - 1)
        keys = {org: X25519PrivateKey.generate() for org in orgs}
        public_keys = {org: key.public_key().public_bytes_raw() for org, key in keys.items()}
        maskers, revealed = [], {}
        for org, seed, weight in zip(orgs, seeds, self._weights, strict=True):
            own = derive_seeds(round_, org, seed, keys[org].private_bytes_raw(), public_keys)
            dither = Dither(partial(round_.derive, seed), weight=weight, exponent=exponent, max_update=max_update)
            maskers.append({"masker": Masker(org, own), "dither": dither})
            revealed[org] = {peer: own[peer] for peer in revealed_seeds(org, orgs, orgs)}
        return maskers, Unmasker(revealed, sum(self._weights))
