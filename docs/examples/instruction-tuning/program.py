# /// script
# dependencies = ["transformers>=5", "peft"]
# ///
"""Instruction tuning of a chat model with LoRA (Hu et al. 2021). The base model is frozen, so it is never sent.

Data: a JSON Lines file, or a folder of them. Each line has an `instruction`, a `response` and optionally a `context`.
"""

import hashlib
import json
import math
from pathlib import Path
from typing import Any

import torch
from peft import LoraConfig, get_peft_model
from torch import nn
from torch.nn.utils.rnn import pad_sequence
from transformers import AutoModelForCausalLM, AutoTokenizer

IGNORED = -100
"""The label of tokens that don't count toward the loss."""
Example = dict[str, torch.Tensor]


def build_model(config: dict[str, Any]) -> nn.Module:
    """Load the base model and add adapters to its attention layers."""
    base = AutoModelForCausalLM.from_pretrained(config["files"]["base"], dtype=config["dtype"])
    rank = config["rank"]
    adapters = LoraConfig(task_type="CAUSAL_LM", r=rank, lora_alpha=2 * rank, target_modules=["q_proj", "v_proj"])
    return get_peft_model(base, adapters)


def prompt_of(row: dict[str, str], config: dict[str, Any]) -> list[dict[str, str]]:
    """Return the chat messages that precede a row's response."""
    request = "\n\n".join(filter(None, [row["instruction"], row.get("context")]))
    return [{"role": "system", "content": config["system"]}, {"role": "user", "content": request}]


def load_data(path: str, config: dict[str, Any]) -> list[Example]:
    """Tokenize each conversation, and label only the response. Skips rows whose prompt leaves no room for it."""
    tokenizer = AutoTokenizer.from_pretrained(config["files"]["base"])
    limit, examples = config["max_tokens"], []
    for file in sorted(Path(path).glob("*.jsonl")) if Path(path).is_dir() else [Path(path)]:
        with file.open(encoding="utf-8") as lines:
            rows = [json.loads(line) for line in lines if line.strip()]
        skipped = 0
        for row in rows:
            messages = prompt_of(row, config)
            prompt = tokenizer.apply_chat_template(messages, add_generation_prompt=True, return_dict=False)
            if len(prompt) >= limit:
                skipped += 1
                continue
            messages.append({"role": "assistant", "content": row["response"]})
            input_ids = torch.tensor(tokenizer.apply_chat_template(messages, return_dict=False)[:limit])
            labels = input_ids.clone()
            labels[: len(prompt)] = IGNORED
            examples.append({"input_ids": input_ids, "labels": labels})
        if skipped:
            print(f"{file.name}: skipped {skipped} of {len(rows)} rows, whose prompts have {limit} tokens or more")
    return examples


def group_ids(data: list[Example], config: dict[str, Any]) -> list[str]:
    """Keep all responses to the same prompt on one side of the validation split."""
    prompts = (example["input_ids"][example["labels"] == IGNORED] for example in data)
    return [hashlib.sha256(prompt.numpy().tobytes()).hexdigest() for prompt in prompts]


def collate(examples: list[Example]) -> Example:
    """Pad to the longest example. The model computes the loss from `labels`."""
    input_ids = [example["input_ids"] for example in examples]
    return {
        "input_ids": pad_sequence(input_ids, batch_first=True),
        "attention_mask": pad_sequence([torch.ones_like(ids) for ids in input_ids], batch_first=True),
        "labels": pad_sequence([example["labels"] for example in examples], batch_first=True, padding_value=IGNORED),
    }


def predict(model: nn.Module, batch: Example) -> torch.Tensor:
    """Return each response's loss, for `lepton model predict`. To generate text, see generate.py."""
    examples = ({key: value[[index]] for key, value in batch.items()} for index in range(len(batch["labels"])))
    return torch.stack([model(**example).loss for example in examples])


def evaluate(model: nn.Module, batches: Any, config: dict[str, Any]) -> dict[str, float]:
    """Return the cross-entropy per response token, and the perplexity."""
    total = tokens = 0
    for batch in batches:
        count = (batch["labels"] != IGNORED).sum().item()
        total += model(**batch).loss.item() * count
        tokens += count
    return {"loss": total / tokens, "perplexity": math.exp(total / tokens)}
