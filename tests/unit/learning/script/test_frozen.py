"""Frozen parameters may differ between members by rounding, and by nothing else."""

import pytest
import torch

from node.app.authoring.drafts.script import draft_script
from node.learning.script import program
from node.learning.script.environment import ScriptError
from node.learning.script.frozen import encode_sketches
from node.learning.script.sketches import require_same_frozen

SCRIPT = """\
import pathlib, lepton, torch
model = torch.nn.Sequential(torch.nn.Linear(16, 16), torch.nn.Linear(16, 1))
model[0].requires_grad_(False)
model[0].weight.mul_(float(pathlib.Path(lepton.data_path()).read_text()))
for _ in lepton.rounds(model, examples=5):
    pass
"""


def weights(*shape):
    return torch.randn(shape, generator=torch.Generator().manual_seed(0))


def pissa_residual(weight):
    left, values, right = torch.linalg.svd(weight)
    return weight - left[:, :4] * values[:4] @ right[:4]


def compare(own, drafted):
    require_same_frozen(encode_sketches(own), encode_sketches(drafted))


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
def test_pissa_residuals_with_other_rounding_match(dtype):
    weight = weights(256, 256)
    own = pissa_residual(weight).to(dtype)
    drafted = pissa_residual(weight.double()).to(dtype)
    assert not torch.equal(own, drafted)

    compare({"w": own}, {"w": drafted})


@pytest.mark.parametrize(
    "change",
    [
        lambda value: value.index_fill(0, torch.tensor([7]), 0),
        lambda value: value.roll(512, 0),
        lambda value: value + 1e-3 * value.flip(1),
        lambda value: value.double(),
        lambda value: value.view(512, 1024),
        lambda value: value * torch.nan,
    ],
    ids=["one row", "swapped halves", "fine-tuned", "type", "shape", "nan"],
)
def test_other_weights_are_refused_by_name(change):
    drafted = {"same": weights(9, 9), "table": weights(1024, 512)}

    with pytest.raises(ScriptError, match=r"drafted job: `table`\. .*PiSSA"):
        compare(drafted | {"table": change(drafted["table"])}, drafted)


def test_small_tensor_is_recorded_only_as_a_digest():
    mean = torch.tensor([61.25])

    assert b"61.25" not in encode_sketches({"mean": mean})
    with pytest.raises(ScriptError, match="`mean`"):
        compare({"mean": mean + 1e-5}, {"mean": mean})


@pytest.mark.parametrize("drafted", [{}, {"other": weights(9, 9)}])
def test_draft_without_the_tensors_sketch_is_refused(drafted):
    with pytest.raises(ScriptError, match="frozen parameters differ"):
        compare({"w": weights(9, 9)}, drafted)


@pytest.mark.tier("release")
def test_member_with_other_rounding_takes_part_in_a_drafted_job(tmp_path, monkeypatch):
    (tmp_path / "train.py").write_text(SCRIPT)
    for name, factor in {"proposer": "1", "rounded": "1.000001", "other": "1.01"}.items():
        (tmp_path / name).write_text(factor)
    draft = draft_script(tmp_path / "train.py", tmp_path / "job.toml", tmp_path / "proposer")
    monkeypatch.setattr(program, "site", program.Site())
    monkeypatch.chdir(tmp_path)
    script = program.ScriptProgram(str(draft.program / "program.py"))
    config = {"script": "train.py", "files": {}, "initial_arrays": "initial"}

    try:
        script.load_data(str(tmp_path / "rounded"), config)
        with pytest.raises(ScriptError, match=r"drafted job: `0\.weight`\."):
            script.load_data(str(tmp_path / "other"), config)
    finally:
        program.stop()
