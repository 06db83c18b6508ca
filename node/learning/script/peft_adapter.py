"""What a draft records about a PEFT model, so that an export needs neither the base model nor `peft`.

This module must not import torch.
"""

import json
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path, PurePath
from typing import Any, Final

from pydantic import TypeAdapter

from node.base.sandbox.bundle import BundleError, files_in
from node.learning.script.environment import ScriptError

ADAPTER_FILE: Final = "adapter.json"
"""Its place in the program's folder. Earlier releases ignore it."""
CONFIG_FILE: Final = "adapter_config.json"
WEIGHTS_FILE: Final = "adapter_model.safetensors"
_PEFT_PREFIX: Final = "base_model.model."


@dataclass(frozen=True, slots=True)
class Adapter:
    """The contents of the folder that PEFT's `save_pretrained` would write."""

    config: dict[str, Any]
    tensors: dict[str, str | None]
    """The model's name for each tensor in the folder. None if PEFT computes the tensor when it saves."""

    def encode(self) -> str:
        """The adapter as JSON."""
        return json.dumps(asdict(self), indent=1)

    @staticmethod
    def in_source(source: str) -> "Adapter | None":
        """The adapter in a program's source, which is untrusted. Raises `ScriptError`."""
        try:
            text = files_in(source).get(ADAPTER_FILE)
            return None if text is None else TypeAdapter(Adapter).validate_json(text)
        except (BundleError, ValueError) as error:
            raise ScriptError(f"The program's {ADAPTER_FILE} is invalid. Draft the job again.") from error

    @staticmethod
    def of(model: Any, tensors: Mapping[str, Any]) -> "Adapter | None":
        """The only adapter of a script's model, if it has exactly one. `tensors` are the model's, by name."""
        if (peft := sys.modules.get("peft")) is None:
            return None
        wrappers = [layer for layer in model.modules() if isinstance(layer, peft.PeftModel)]
        # The `add_adapter` of Transformers changes a model without wrapping it.
        owners = wrappers or [layer for layer in model.modules() if vars(layer).get("_hf_peft_config_loaded")]
        if len(owners) != 1 or len(owners[0].peft_config) != 1:
            return None
        ((adapter, config),) = owners[0].peft_config.items()
        # An embedding that is trained is saved anyway, and "auto" would try to download the base model's config.
        has_embeddings = any(value.requires_grad for value in _embedding_weights(owners[0]))
        saved = peft.get_peft_model_state_dict(owners[0], adapter_name=adapter, save_embedding_layers=has_embeddings)
        names: dict[int, str] = {}
        for name, value in tensors.items():
            names.setdefault(value.data_ptr(), name)
        prefix = "" if wrappers else _PEFT_PREFIX
        return Adapter(_as_saved(config), {prefix + key: names.get(value.data_ptr()) for key, value in saved.items()})


def _embedding_weights(model: Any) -> list[Any]:
    if not hasattr(model, "get_input_embeddings"):
        return []
    weights = [vars(layer)["_parameters"].get("weight") for layer in (model.get_input_embeddings(),) if layer]
    return [weight for weight in weights if weight is not None]


def _as_saved(config: Any) -> dict[str, Any]:
    with tempfile.TemporaryDirectory() as folder:
        config.save_pretrained(folder)
        fields: dict[str, Any] = json.loads(Path(folder, CONFIG_FILE).read_text())
    # The order of a set varies, and would change the program's digest.
    fields |= {name: sorted(value) for name, value in vars(config).items() if isinstance(value, set) and name in fields}
    base = PurePath(fields.get("base_model_name_or_path") or "")
    if base.is_absolute():
        # The proposer's folders mean nothing to the others, who get the base model under its name.
        fields["base_model_name_or_path"] = base.name
    return fields | {"inference_mode": True}
