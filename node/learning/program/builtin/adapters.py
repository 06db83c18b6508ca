"""Text classification with distilgpt2 and LoRA adapters.

The base model is frozen. Only the adapters and the classification head are trained and exchanged.

Requires the packages transformers and peft. Download these files from distilbert/distilgpt2 on Hugging Face, rename
them, and list them under `files` in the job:

    config.json        -> distilgpt2.json
    model.safetensors  -> distilgpt2.safetensors
    tokenizer.json     -> distilgpt2-words.json

Data: a UTF-8 CSV file with the columns `text` and `label`. Each label must be one of the job's classes.

Config: `rank` is the LoRA rank (default 8), and `words` is the maximum number of tokens per text (default 64).
"""

import csv
from typing import Any

import numpy as np
import torch
from peft import LoraConfig, get_peft_model
from safetensors.torch import load_file
from tokenizers import Tokenizer
from torch import nn
from transformers import GPT2Config, GPT2Model

PAD = 50256


class Classifier(nn.Module):
    """A transformer with mean pooling and a linear head."""

    def __init__(self, body: nn.Module, width: int, outputs: int) -> None:
        super().__init__()
        self.body = body
        self.last = nn.Linear(width, outputs)

    def forward(self, token_ids: torch.Tensor) -> torch.Tensor:
        """Map token ids of shape (batch, tokens), padded with `PAD`, to logits."""
        mask = (token_ids != PAD).long()
        hidden = self.body(input_ids=token_ids, attention_mask=mask).last_hidden_state
        pooled = (hidden * mask[..., None]).sum(1) / mask.sum(1, keepdim=True).clamp_min(1)
        logits: torch.Tensor = self.last(pooled)
        return logits


def build_model(config: dict[str, Any]) -> nn.Module:
    """Load the pretrained model and add LoRA adapters to its attention layers."""
    gpt2_config = GPT2Config.from_json_file(config["files"]["distilgpt2.json"])
    body = GPT2Model(gpt2_config)
    weights = load_file(config["files"]["distilgpt2.safetensors"])
    body.load_state_dict({name.removeprefix("transformer."): value for name, value in weights.items()}, strict=False)
    lora_config = LoraConfig(r=config.get("rank", 8), target_modules=["c_attn"], fan_in_fan_out=True)
    return Classifier(get_peft_model(body, lora_config), gpt2_config.n_embd, config["outputs"])


def load_data(path: str, config: dict[str, Any]) -> tuple[Any, Any]:
    """Return the padded token ids and the class index of each text."""
    tokenizer = Tokenizer.from_file(config["files"]["distilgpt2-words.json"])
    tokenizer.enable_truncation(config.get("words", 64))
    tokenizer.enable_padding(pad_id=PAD)
    with open(path, encoding="utf-8-sig", newline="") as file:
        header = file.readline()
        separator = max(",;\t", key=header.count)
        names = [name.strip().lower() for name in next(csv.reader([header], delimiter=separator), [])]
        if not {"text", "label"} <= set(names):
            raise ValueError("the CSV header must have columns named 'text' and 'label'")
        rows = [row for row in csv.DictReader(file, names, delimiter=separator, restval="") if any(row.values())]
    if any(None in row or row["label"].strip() not in config["classes"] for row in rows):
        raise ValueError(
            f"each row needs one of the labels {config['classes']}; quote texts that contain the delimiter"
        )
    token_ids = [encoded.ids for encoded in tokenizer.encode_batch([row["text"] for row in rows])]
    return np.array(token_ids), [config["classes"].index(row["label"].strip()) for row in rows]
