"""The files with the tensors that a training script keeps at a member."""

import json

import numpy as np

from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import start_of, write_model
from node.learning.spec.preprocessing import prepare, write_preprocessing
from node.learning.spec.settings import UNUSED_TRAINING, Start
from node.learning.spec.statistics import Scaling
from node.learning.worker.local_state import local_beside, missed_rounds, prune_local, read_local, write_local


def spec_of(source, start):
    recipe = {"model": {"kind": "program", "source": source}, "training": UNUSED_TRAINING, "seed": 0}
    return JobSpec.parse(json.dumps({**recipe, "start": start.model_dump()}).encode())


SPEC = spec_of("a = 1", Start(sha256="0" * 64, values=1))


def store_model(folder, number):
    preprocessing = write_preprocessing(prepare(SPEC.recipe, Scaling({}, {}), (("weight", (1,)),)))
    (path := folder / f"round-{number}.safetensors").write_bytes(
        write_model(preprocessing, np.float32(number).tobytes())
    )
    return path


def test_a_model_goes_with_the_last_round_that_the_member_trained(tmp_path):
    for number in (1, 2, 5, 9, 10):
        write_local(tmp_path, number, b"%d" % number)

    prune_local(tmp_path, [0, 4, 9])

    assert sorted(path.stem for path in tmp_path.iterdir()) == ["local-10", "local-2", "local-9"]
    assert [read_local(tmp_path, SPEC, number) for number in (0, 4, 9, None)] == [b"", b"2", b"9", b"10"]
    assert local_beside(store_model(tmp_path, 4)) == b"2"
    assert [list(missed_rounds(store_model(tmp_path, number))) for number in (0, 1, 4, 9)] == [[], [1], [3, 4], []]


def test_only_the_same_program_continues_with_an_earlier_jobs_tensors(tmp_path):
    for number in (1, 2):
        write_local(tmp_path / "earlier", number, b"%d" % number)
    first, _ = (store_model(tmp_path / "earlier", number) for number in (1, 2))
    start = start_of(first.read_bytes()).model_copy(update={"rounds": 1})

    assert read_local(tmp_path / "new", spec_of("a = 1", start)) == b"1"
    assert read_local(tmp_path / "new", spec_of("leak = 1", start)) == b""
