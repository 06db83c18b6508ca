"""What an export finds in the files that a script has saved."""

import json
import pickle
import zlib

import pytest
import safetensors.torch
import torch
from torch import nn

from node.api.training.script_exports import _is_model_file
from node.learning.script.export.saving import describe_result
from node.learning.script.export.text import SEARCHES_MAX, PublicText
from node.learning.script.export.weights import Content, Result, content_of
from node.learning.script.tensors import ModelTensors

TEMPLATE = '{% if role == "user" %}\nThe "user" says: {{ text }}'
BASE = {
    "summary": "a public model",
    "image_mean": [0.48145466],
    "chat_template": TEMPLATE,
    "suppress_tokens": list(range(100, 130)),
}
PUBLIC = PublicText([b'LABELS = ["see a doctor"]', b"[PAD]\ncough\nfever", json.dumps(BASE).encode()])


@pytest.fixture
def model():
    model = nn.Sequential(nn.Linear(3, 3).requires_grad_(False), nn.Linear(3, 2))
    for index, value in enumerate(model.parameters()):
        nn.init.constant_(value, index + 0.1)
    return model


def classify(model, file):
    return content_of(file, Result(**json.loads(describe_result(ModelTensors(model, [])))), PUBLIC)


@pytest.mark.parametrize(
    ("saved", "expected"),
    [
        (lambda state: state, Content.RESULT),
        (lambda state: {"renamed": state["1.weight"]}, Content.RESULT),
        (lambda state: {"model": state, "epoch": 3, "score": torch.tensor(0.5), "arch": "mlp"}, Content.RESULT),
        (lambda state: {"model": state, "optimizer": {"params": list(range(50))}}, Content.RESULT),
        (lambda state: {"0.weight": state["0.weight"]}, Content.FROZEN),
        (lambda state: {name: value + 1 for name, value in state.items()}, Content.DIFFERENT),
        (lambda state: state | {"1.bias": torch.zeros(2)}, Content.DIFFERENT),
        (lambda state: {"model": state, "rows": torch.ones(5, 3)}, Content.DIFFERENT),
        (lambda state: {"model": state, "rows": [[61.5, 1.8]] + [[n, 0.5] for n in range(30)]}, Content.DIFFERENT),
        (lambda state: {"model": state, "predicted": [0, 1] * 20}, Content.DIFFERENT),
        (lambda state: {"model": state, "worst": "Ann Lee has a cough"}, Content.DIFFERENT),
        (lambda state: {"embeddings": torch.ones(5, 3)}, Content.UNRELATED),
        (lambda state: nn.Linear(1, 1), Content.UNRELATED),
    ],
)
def test_only_the_models_own_tensors_count_as_the_result(saved, expected, model, tmp_path):
    torch.save(saved(model.state_dict()), tmp_path / "model.pt")

    assert classify(model, tmp_path / "model.pt") is expected


@pytest.mark.parametrize("key", ["MRN-{}".format, int, lambda n: 7 * n + 1000, lambda n: "x" * (n + 3)])
@pytest.mark.parametrize("value", [0.5, [0.2, 0.8], "positive", {"age": 61}])
def test_an_entry_for_each_patient_is_found(key, value, model, tmp_path):
    patients = {key(n): value for n in range(30)}
    torch.save({"model": model.state_dict(), "predictions": patients}, tmp_path / "last.pt")
    (tmp_path / "config.json").write_text(json.dumps({"predictions": patients}))

    assert classify(model, tmp_path / "last.pt") is Content.DIFFERENT
    assert PUBLIC.foreign_sample_in(tmp_path / "config.json")


@pytest.mark.parametrize(
    "content",
    [
        {"id2label": {n: f"LABEL_{n}" for n in range(30)}, "label2id": {f"LABEL_{n}": n for n in range(30)}},
        {"index_to_class": {n: f"LABEL_{n}" for n in range(30)}},
        {"weight_map": {f"layer.{n}.weight": "model-00001-of-00002.safetensors" for n in range(30)}},
        {"added_tokens_decoder": {2 * n: {"content": f"<extra_{n}>", "special": True} for n in range(30)}},
        {"state": {n: {"step": 3.0} for n in range(30)}, "param_groups": [{"params": list(range(30))}]},
        {"use_" + "x" * n: [True, "none", 0.1, None][n % 4] for n in range(40)},
    ],
)
def test_large_dicts_of_libraries_are_no_patients(content):
    assert PUBLIC.foreign_sample(json.loads(json.dumps(content))) == ""


@pytest.mark.parametrize(
    ("name", "content", "is_copied"),
    [
        ("vocab.txt", b"cough", True),
        ("vocab.json", b"{}", True),
        ("chat_template.jinja", b"{{ messages }}", True),
        ("spiece.model", b"\n\x0e\n\x05<unk>", True),
        ("tokenizer.model", b"IQ== 0\nIg== 1\n", True),
        ("vocab.pkl", pickle.dumps(print), False),
        ("vocab.pt", pickle.dumps(print), False),
        ("vocab.txt", pickle.dumps(print), False),
        ("vocab.py", b"print()", False),
        ("chat_template.py", b"print()", False),
        ("forest.model", pickle.dumps(print), False),
        ("forest.model", pickle.dumps(print, protocol=0), False),
        ("forest.model", zlib.compress(pickle.dumps(print)), False),
    ],
    ids=lambda value: "content" if isinstance(value, bytes) else None,
)
def test_code_is_not_copied_under_a_tokenizers_name(name, content, is_copied, tmp_path):
    (tmp_path / name).write_bytes(content)

    assert _is_model_file(tmp_path / name) is is_copied


def test_checkpoint_may_have_a_fresh_optimizer_and_scheduler(model, tmp_path):
    optimizer = torch.optim.AdamW(model.parameters())
    scheduler = torch.optim.lr_scheduler.OneCycleLR(optimizer, 0.1, total_steps=9)
    torch.save(
        {"model": model.state_dict(), "states": [optimizer.state_dict(), scheduler.state_dict()]}, tmp_path / "a.ckpt"
    )

    assert classify(model, tmp_path / "a.ckpt") is Content.RESULT


@pytest.mark.parametrize(("note", "expected"), [("pt", Content.RESULT), ("Ann Lee", Content.DIFFERENT)])
def test_metadata_of_safetensors_is_checked(note, expected, model, tmp_path):
    safetensors.torch.save_file(model.state_dict(), tmp_path / "model.safetensors", {"format": note})

    assert classify(model, tmp_path / "model.safetensors") is expected


@pytest.mark.parametrize(
    ("name", "content", "sample"),
    [
        ("config.json", BASE | {"dtype": "float32", "id2label": {"0": "see a doctor", "1": "LABEL_1"}}, ""),
        ("config.json", {"id2label": {"0": "Okafor"}}, "Okafor"),
        ("config.json", {"examples": ["Ann Lee has a cough"]}, "Ann Lee has a cough"),
        ("config.json", {"ids": [f"MRN-{n}" for n in range(30)]}, "MRN-0"),
        ("config.json", {"risks": {f"MRN-{n}": 0.5 for n in range(30)}}, "MRN-0"),
        ("config.json", {"dtype": "float32"} | {f"MRN-{n}": [0.5] for n in range(30)}, "MRN-0"),
        ("config.json", {"ids": {n: f"MRN-{n}" for n in range(30)}}, "MRN-0"),
        ("config.json", {"scaling": {"age": [54.43894, 9.0]}}, "54.43894"),
        ("preprocessor_config.json", {"image_mean": [0.48145466], "rescale_factor": 1 / 255, "eps": 1e-12}, ""),
        ("chat_template.jinja", TEMPLATE, ""),
        ("tokenizer.json", {"model": {"type": "WordPiece", "vocab": {"[UNK]": 0, "cough": 1}}}, ""),
        ("tokenizer.json", {"model": {"vocab": {"cough": 0, "okafor": 1}}}, "okafor"),
        ("tokenizer.json", {"added_tokens": [{"id": 9, "content": "okafor"}]}, "okafor"),
        ("vocab.txt", "fever\ncough\n", ""),
        ("vocab.txt", "fever\nokafor\n", "okafor"),
        ("merges.txt", "#version: 0.2\nc ough\n", ""),
        ("spiece.model", "okafor", "a vocabulary"),
    ],
)
def test_text_must_come_from_the_jobs_own_files(name, content, sample, tmp_path):
    (tmp_path / name).write_text(content if isinstance(content, str) else json.dumps(content))

    assert PUBLIC.foreign_sample_in(tmp_path / name) == sample


def test_a_token_is_found_after_a_large_sentencepiece_vocabulary():
    tokens = [f"word{n}" for n in range(SEARCHES_MAX + 1)]
    pieces = [b"\n%c%s\x15\0\0\0\0" % (len(token), token.encode()) for token in tokens]
    public = PublicText([b"".join(b"\n%c%s" % (len(piece), piece) for piece in pieces)])

    assert public.foreign_sample(tokens, is_vocabulary=True) == ""
    assert public.foreign_sample([*tokens, "okafor"], is_vocabulary=True) == "okafor"


def test_text_that_is_too_long_to_search_counts_as_foreign():
    tokens = [f"word{n}" for n in range(SEARCHES_MAX + 1)]

    assert PublicText([" ".join(tokens).encode()]).foreign_sample(tokens, is_vocabulary=True) == tokens[-1]
