"""An app with a server optimizer gives the same model in Lepton as with Flower's own strategy."""

import runpy
import shutil
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import safetensors.numpy

import lepton

pytestmark = [pytest.mark.tier("release"), pytest.mark.filterwarnings("ignore::DeprecationWarning")]

APP = Path(__file__).parent / "apps" / "numpy-client"
SITES, ROUNDS = 3, 6
OTHERS = ("FedYogi(", "FedAdagrad(", "FedAvgM(server_learning_rate=0.7, server_momentum=0.5,")


def with_flowers_strategy(app, paths):
    # Importing Flower warns, which is an error during collection.
    from flwr.app import RecordDict
    from flwr.common import ndarrays_to_parameters, parameters_to_ndarrays

    context = SimpleNamespace(run_config={"rounds": ROUNDS, "lr": 0.5})
    strategy = runpy.run_path(app / "demo/server.py")["server_fn"](context).strategy
    client = runpy.run_path(app / "demo/client.py")["LogisticClient"]
    nodes = [{"partition-id": at, "num-partitions": SITES, "data-path": path} for at, path in enumerate(paths)]
    clients = [client(SimpleNamespace(node_config=node, state=RecordDict())) for node in nodes]
    arrays = parameters_to_ndarrays(strategy.initial_parameters)
    for number in range(1, ROUNDS + 1):
        fitted = [one.fit(arrays, strategy.on_fit_config_fn(number)) for one in clients]
        results = [
            (None, SimpleNamespace(parameters=ndarrays_to_parameters(new), num_examples=count))
            for new, count, _ in fitted
        ]
        arrays = parameters_to_ndarrays(strategy.aggregate_fit(number, results, [])[0])
    return arrays


@pytest.mark.parametrize(
    "strategy", ["FedAdam(", *(pytest.param(one, marks=pytest.mark.tier("release")) for one in OTHERS)]
)
def test_unequal_sites_end_with_flowers_model(strategy, data, tmp_path):
    app = shutil.copytree(APP, tmp_path / "app")
    source = (app / "demo/server.py").read_text().replace("        server_momentum=0.5,\n", "")
    (app / "demo/server.py").write_text(source.replace("import FedAvgM", "import *").replace("FedAvgM(", strategy))
    paths = [tmp_path / f"site-{at}.npz" for at in range(SITES)]
    with np.load(data) as rows:
        # These shares are exact in Lepton's integer weights, and the cap would change them.
        for path, count in zip(paths, (60, 100, 349), strict=True):
            np.savez(path, **{key: np.resize(value, (SITES * count, *value.shape[1:])) for key, value in rows.items()})

    result = lepton.simulate(app, paths, run_config=[f"rounds={ROUNDS}"], settings={"recipe.held_out": False})

    arrays = safetensors.numpy.load(result.model)
    for at, expected in enumerate(with_flowers_strategy(app, paths)):
        np.testing.assert_allclose(arrays[str(at)], expected, atol=1e-4)
