"""Drafting 16-bit updates for a large model."""

from types import SimpleNamespace

import pytest
import safetensors.torch
import torch

from node.app.authoring.drafts.script import draft_script
from node.app.authoring.drafts.sixteen_bits import SixteenBits, suits_sixteen_bits, try_round
from node.app.authoring.files.jobfile import read_proposal

SCRIPT = """\
import lepton, torch
model = torch.nn.Sequential(torch.nn.Linear(1600, 1600), torch.nn.BatchNorm1d(1))
model.register_buffer("total", torch.zeros(1))
model[0].bias.data.zero_()
for epoch in lepton.rounds(model, examples=10):
    model[1].running_var += 1e6
    model.total += 1
    model[0].bias.data -= {change}
"""


@pytest.mark.parametrize(
    ("values", "protocol", "suits"),
    [(2_500_000, 6, False), (2_500_001, 4, True), (2_500_001, None, True), (2_500_001, 3, False)],
)
def test_only_large_models_in_networks_that_support_them_get_16_bits(values, protocol, suits):
    initial = safetensors.torch.save({"weight": torch.zeros(values, dtype=torch.bfloat16)})

    assert suits_sixteen_bits(initial, protocol) == suits


@pytest.mark.parametrize(("peak", "limit"), [(None, 4), (0.25, 8), (0.26, 16), (1e-12, 2**-9), (1e30, 2**19)])
def test_max_update_is_a_power_of_two_with_headroom(peak, limit):
    assert SixteenBits(peak).settings == {"bits": 16, "max_update": limit}


@pytest.mark.parametrize(
    ("rest", "settings"),
    [(0.0, {"bits": 16, "max_update": 32}), (0.01, {"bits": 16, "max_update": 32}), (0.004, {"max_update": 32})],
)
def test_an_update_that_16_bits_would_drown_keeps_its_full_width(rest, settings):
    trained = torch.full((1_000_000,), rest)
    trained[0] = 1
    initial = safetensors.torch.save({"weight": torch.zeros_like(trained)})
    script = SimpleNamespace(
        call=lambda *_: (None, (safetensors.torch.save({"weight": trained}), b"", b"")),
        introduction=SimpleNamespace(layout=SimpleNamespace(buffers=())),
    )

    drafted = try_round(script, initial)

    assert drafted.settings == settings
    assert ("does not have bits = 16" in drafted.note) == ("bits" not in settings)


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("change", "limit"),
    [
        ("0.003", 0.125),
        *(pytest.param(change, 4, marks=pytest.mark.tier("release")) for change in ("1 / 0", "torch.nan")),
    ],
)
def test_a_trial_round_chooses_max_update_and_leaves_the_initial_model_untrained(tmp_path, change, limit):
    (script := tmp_path / "train.py").write_text(SCRIPT.format(change=change))
    (data := tmp_path / "data").mkdir()

    draft = draft_script(script, tmp_path / "job.toml", data, chooses_bits=True)

    terms = read_proposal(tmp_path / "job.toml", count=4, protocol=6).aggregation
    assert (terms.secure, terms.bits, terms.max_update_billionths) == (True, 16, limit * 1e9)
    assert any("clips" in note and "published" in note for note in draft.notes)
    assert not safetensors.torch.load_file(tmp_path / "job-initial.safetensors")["0.bias"].any()
