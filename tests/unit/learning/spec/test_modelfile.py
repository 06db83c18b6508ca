"""Model files must be exactly what the safetensors library writes, because earlier releases use it."""

import json

import numpy as np
import pytest
import safetensors.numpy

from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import METADATA_KEY, write_model
from node.learning.spec.preprocessing import prepare, write_preprocessing
from node.learning.spec.statistics import Scaling


@pytest.mark.parametrize("padding", range(8))
def test_a_model_file_equals_that_of_safetensors(padding):
    names = ["Z", 'a "quoted" \\ / name', "layers.10.bias", "layers.2.bias", "é", "权重", "\uffee", "🙂"]
    shapes = tuple(zip(sorted(names), [(), (1,), (2, 3), (4, 1, 2)] * 2, strict=True))
    tensors = {name: np.random.default_rng(len(name)).random(shape).astype("<f4") for name, shape in shapes}
    parameters = b"".join(value.tobytes() for value in tensors.values())
    recipe = {
        "model": {"kind": "program", "source": 'print("é\\n")\t# \x7f\n' + "#" * padding},
        "start": {"sha256": "0" * 64, "values": len(parameters) // 4},
        "training": {"epochs": 1, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
        "seed": 0,
    }
    parsed = JobSpec.parse(json.dumps(recipe).encode()).recipe
    preprocessing = write_preprocessing(prepare(parsed, Scaling({}, {}), shapes))

    file = write_model(preprocessing, parameters)

    assert file == safetensors.numpy.save(tensors, {METADATA_KEY: preprocessing.decode()})
