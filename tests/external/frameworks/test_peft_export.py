"""`peft` loads an exported adapter, and predicts as the trained script did."""

import json
import shutil
import subprocess
import sys

import pytest
import torch
import transformers
from peft import PeftModel

pytestmark = pytest.mark.tier("release")

SCRIPT = """\
import sys
import lepton, peft, torch, transformers

open(lepton.data_path()).close()
model = transformers.GPT2ForSequenceClassification.from_pretrained("base")
options = {"use_dora": sys.argv[1] == "dora", "fan_in_fan_out": True}
config = peft.LoraConfig(task_type="SEQ_CLS", r=2, lora_alpha=7, target_modules=["c_attn", "c_fc"], **options)
if sys.argv[1] == "prompt":
    config = peft.PromptTuningConfig(task_type="SEQ_CLS", num_virtual_tokens=2)
model = peft.get_peft_model(model, config)
if sys.argv[1] == "unfrozen":
    model.base_model.model.transformer.ln_f.requires_grad_(True)
optimizer = torch.optim.Adam([value for value in model.parameters() if value.requires_grad], 0.05)
tokens = torch.arange(1, 9).view(2, 4)
for epoch in lepton.rounds(torch.nn.ModuleDict({"inner": model}), examples=50, default=2):
    optimizer.zero_grad()
    model(tokens, labels=torch.tensor([0, 1])).loss.backward()
    optimizer.step()
torch.save(model.eval()(tokens).logits.detach(), "logits.pt")
"""


def lepton(folder, *arguments):
    command = [sys.executable, "-m", "node.cli", *arguments]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)


def train(folder, kind):
    """Returns the base model, whose files are then deleted."""
    config = transformers.GPT2Config(vocab_size=20, n_embd=8, n_layer=1, n_head=2, n_positions=8, pad_token_id=0)
    base = transformers.GPT2ForSequenceClassification(config)
    base.save_pretrained(folder / "base")
    (folder / "train.py").write_text(SCRIPT)
    (folder / "rows").write_text("rows")
    options = ["--data=a=./rows", "--data=b=./rows", "--file=base", "--outputs=files", "--out=model.safetensors"]
    simulated = lepton(folder, "simulate", "train.py", *options, "--", kind)
    assert simulated.returncode == 0, simulated.stderr
    shutil.rmtree(folder / "base")
    return base


@pytest.mark.parametrize("kind", ["lora", "dora"])
def test_peft_loads_the_exported_folder(kind, tmp_path):
    base = train(tmp_path, kind)

    exported = lepton(tmp_path, "model", "export", "--model=model.safetensors", "--peft", "--out=adapter")

    assert (exported.returncode, exported.stderr) == (0, "")
    model = PeftModel.from_pretrained(base, tmp_path / "adapter").eval()
    expected = torch.load(tmp_path / "files" / "a" / "logits.pt")
    torch.testing.assert_close(model(torch.arange(1, 9).view(2, 4)).logits, expected)
    assert json.loads((tmp_path / "adapter" / "adapter_config.json").read_text())["base_model_name_or_path"] == "base"


def test_prompt_is_refused_without_advice_that_cannot_help(tmp_path):
    train(tmp_path, "prompt")

    refused = lepton(tmp_path, "model", "export", "--model=model.safetensors", "--peft", "--out=adapter")

    assert refused.returncode == 1
    assert "`prompt_embeddings`" in refused.stderr
    assert "modules_to_save" not in refused.stderr


def test_adapter_is_refused_if_it_would_lack_a_trained_layer(tmp_path):
    train(tmp_path, "unfrozen")

    refused = lepton(tmp_path, "model", "export", "--model=model.safetensors", "--peft", "--out=adapter")
    exported = lepton(tmp_path, "model", "export", "--model=model.safetensors", "--trained-only", "--out=trained.pt")

    assert refused.returncode == 1
    assert "ln_f.weight" in refused.stderr
    assert not (tmp_path / "adapter").exists()
    assert exported.returncode == 0, exported.stderr
    names = list(torch.load(tmp_path / "trained.pt"))
    assert "inner.base_model.model.transformer.ln_f.weight" in names
    assert not [name for name in names if "base_layer" in name]
