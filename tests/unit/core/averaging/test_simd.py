"""A round's numbers have the same bytes with and without the processor's vector units."""

import hashlib
import os
import subprocess
import sys

import numpy as np
import pytest

from node.core.averaging.fedavg import Application
from node.core.averaging.sum import Layout, Total
from node.learning.spec.server_optimizers import OptimizerState, term_of
from node.ledger.contracts.training.aggregation import Aggregation, Rule
from tests.tools.averaging import SEED, encode_update, reduced

pytestmark = pytest.mark.tier("ci")

SIZE = 10_007
OPTIMIZERS = {"sgd": {"momentum": 0.9, "nesterov": True}, "adam": {"bias_correction": True}, "yogi": {}, "adagrad": {}}


def outcome():
    """The digest of everything that must be equal, from fixed inputs."""
    source = np.random.Generator(np.random.PCG64(7))
    base = source.standard_normal(SIZE).astype(np.float32)
    changes = [(source.standard_normal(SIZE) / 8).astype(np.float32) for _ in range(4)]
    parts, weights = [base.tobytes()], [200, 150, 100, 61]
    for terms in (Aggregation(), Aggregation(bits=8, momentum_millionths=300_000), Aggregation(rule=Rule.MEDIAN)):
        layout, new = Layout(SIZE, aggregation=terms), base - changes[0]
        updates = [encode_update(layout, base, base + change, 0, SEED).update for change in changes]
        total = reduced(updates, weights)
        Application(
            base, Total(layout, [total], weights), 0, new, previous=new if terms.momentum_millionths else None
        ).apply_all()
        parts += [*[update.root for update in updates], total.root, new.tobytes()]
    for name, settings in OPTIMIZERS.items():
        state = OptimizerState(term_of(name, settings), SIZE)
        for _ in range(3):
            Application(base, Total(layout, [total], weights), 0, new, optimizer=state.next_step()).apply_all()
        parts += [state.digest, new.tobytes()]
    return hashlib.sha256(b"".join(parts)).hexdigest()


def dispatched():
    """The processor features that this numpy chooses at run time and that can be switched off."""
    found = np.show_config(mode="dicts")["SIMD Extensions"].get("found", [])
    return " ".join(found)


@pytest.mark.skipif(not dispatched(), reason="this processor has nothing to switch off")
def test_the_bytes_do_not_depend_on_the_vector_units():
    code = (
        f"import importlib.util as u; s = u.spec_from_file_location('simd', {__file__!r});"
        " m = u.module_from_spec(s); s.loader.exec_module(m); print(m.outcome())"
    )
    run = subprocess.run(
        [sys.executable, "-c", code],
        env={**os.environ, "NPY_DISABLE_CPU_FEATURES": dispatched(), "PYTHONPATH": os.pathsep.join(sys.path)},
        capture_output=True,
        text=True,
        check=True,
    )
    assert run.stdout.strip() == outcome()
