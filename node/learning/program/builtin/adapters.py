"""A small language model (distilgpt2) that tells texts of several classes apart, by LoRA adapters.

Needs the packages transformers and peft, and of distilbert/distilgpt2 on Hugging Face config.json, model.safetensors
and tokenizer.json, as the files that the job names distilgpt2.json, distilgpt2.safetensors and distilgpt2-words.json.
The model itself stays as it is: only the adapters and the last layer are trained, and travel.

The data: a CSV file in UTF-8 with the columns text and label, where the label is one of the job's classes.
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
    """Takes the numbers of words, (rows, words), filled up with `PAD`."""

    def __init__(self, body: nn.Module, width: int, outputs: int) -> None:
        super().__init__()
        self.body = body
        self.last = nn.Linear(width, outputs)

    def forward(self, words: torch.Tensor) -> torch.Tensor:
        """One logit for each class, from the mean over a text's words."""
        there = (words != PAD).long()
        found = self.body(input_ids=words, attention_mask=there).last_hidden_state
        mean = (found * there[..., None]).sum(1) / there.sum(1, keepdim=True).clamp_min(1)
        logits: torch.Tensor = self.last(mean)
        return logits


def build_model(config: dict[str, Any]) -> nn.Module:
    """The pretrained model from the job's files, with adapters in its attention."""
    shape = GPT2Config.from_json_file(config["files"]["distilgpt2.json"])
    body = GPT2Model(shape)
    weights = load_file(config["files"]["distilgpt2.safetensors"])
    body.load_state_dict({name.removeprefix("transformer."): value for name, value in weights.items()}, strict=False)
    adapters = LoraConfig(r=config.get("rank", 8), target_modules=["c_attn"], fan_in_fan_out=True)
    return Classifier(get_peft_model(body, adapters), shape.n_embd, config["outputs"])


def load_data(path: str, config: dict[str, Any]) -> tuple[Any, Any]:
    """The texts in numbers, cut to `config["words"]` (64), and the place of each one's class."""
    tokenizer = Tokenizer.from_file(config["files"]["distilgpt2-words.json"])
    tokenizer.enable_truncation(config.get("words", 64))
    tokenizer.enable_padding(pad_id=PAD)
    with open(path, encoding="utf-8-sig", newline="") as file:
        header = file.readline()
        separator = max(",;\t", key=header.count)
        names = [name.strip().lower() for name in next(csv.reader([header], delimiter=separator), [])]
        if not {"text", "label"} <= set(names):
            raise ValueError("the first line of the file must name the columns text and label")
        rows = [row for row in csv.DictReader(file, names, delimiter=separator, restval="") if any(row.values())]
    if any(None in row or row["label"].strip() not in config["classes"] for row in rows):
        raise ValueError(f"each row needs one of the labels {config['classes']}; put texts with separators in quotes")
    words = [encoded.ids for encoded in tokenizer.encode_batch([row["text"] for row in rows])]
    return np.array(words), [config["classes"].index(row["label"].strip()) for row in rows]
