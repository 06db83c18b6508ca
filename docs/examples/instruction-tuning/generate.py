"""Answers an instruction with the base model and the tuned one: python generate.py STATE_DICT INSTRUCTION."""

import sys
import tomllib
from pathlib import Path

from program import build_model, prompt_of
from safetensors.torch import load_file
from transformers import AutoTokenizer

state_dict, instruction = sys.argv[1:]
config = tomllib.loads(Path("job.toml").read_text())["recipe"]["model"]["config"] | {"files": {"base": "base"}}
tokenizer = AutoTokenizer.from_pretrained("base")
model = build_model(config).eval()
model.load_state_dict(load_file(state_dict))
model.save_pretrained("adapter")

messages = prompt_of({"instruction": instruction}, config)
prompt = tokenizer.apply_chat_template(messages, add_generation_prompt=True, return_tensors="pt")


def respond() -> str:
    """Generate a response with greedy decoding."""
    tokens = model.generate(**prompt, max_new_tokens=48, do_sample=False)
    return tokenizer.decode(tokens[0, prompt["input_ids"].shape[1] :], skip_special_tokens=True)


with model.disable_adapter():
    print("Base: ", respond())
print("Tuned:", respond())
