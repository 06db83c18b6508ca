"""Exports only what a job has trained. Nothing here runs the job's program, or reads its frozen base model."""

import json
from collections.abc import Callable
from typing import Final

import numpy as np

from node.base.buffers.views import Buffer
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.sandbox.output import printable
from node.learning.program.loader import format_names
from node.learning.program.stored_tensors import decode_arrays, decode_tensor, stored_arrays
from node.learning.script.layout import Layout, uncompiled
from node.learning.script.peft_adapter import CONFIG_FILE, WEIGHTS_FILE, Adapter
from node.learning.spec.modelfile import Floats32, open_model
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.shared_tables import exported_layers_findings
from node.learning.training.tensor_file import STATE_METADATA, RawTensor, gather_raw, read_raw

_INSTEAD: Final = "Export with --trained-only instead, and pass that file to load_state_dict with strict=False."


def trained_state(file: Buffer, local: bytes | None) -> bytes:
    """The trained tensors in safetensors format. `local` has those that a script keeps at this member.

    Raises `LearnerError`.
    """
    return _encode({uncompiled(name): value for name, value in _trained_tensors(file, local).items()})


def peft_files(file: Buffer, local: bytes | None, note: Callable[[str], None]) -> dict[str, bytes]:
    """The contents of a folder for `PeftModel.from_pretrained`, by name. Raises `LearnerError`, `FindingError`."""
    source = _script_source(file)
    if source is None or (adapter := Adapter.in_source(source)) is None:
        raise LearnerError(
            "The job records no PEFT adapter. That needs a training script with a PeftModel that has one adapter, "
            f"and a draft that has recorded it. {_INSTEAD}"
        )
    layout = Layout.in_source(source)
    saved = set(adapter.tensors.values())
    if computed := [key for key, name in adapter.tensors.items() if name is None]:
        raise LearnerError(
            f"A PEFT folder needs {_names(computed)}, which only the whole model can compute. {_INSTEAD}"
        )
    if unsaved := [name for name in layout.parameters if name not in saved]:
        raise LearnerError(
            f"The job trained {_names(unsaved)}, which a PEFT folder would lack. {_INSTEAD} In a new job, list such "
            "layers in the adapter's `modules_to_save`."
        )
    tensors = _trained_tensors(file, local)
    if missing := [key for key, name in adapter.tensors.items() if name not in tensors]:
        raise LearnerError(
            f"A PEFT folder needs {_names(missing)}, which the job did not train, or which exists only at a member "
            f"that trained this model. {_INSTEAD}"
        )
    findings = exported_layers_findings([name for name in layout.excluded if name in saved])
    others = [name for name, value in tensors.items() if name not in saved and _has_learned(value)]
    if others:
        template = "the adapter would lack {tensors}, which training may have changed. --trained-only exports them too"
        findings.append(Message.finding("adapter-lacks-tensors", template, tensors=_names(others)))
    require_accepted(findings)
    for finding in findings:
        note(finding)
    weights = {uncompiled(key): tensors[name] for key, name in adapter.tensors.items() if name is not None}
    return {WEIGHTS_FILE: _encode(weights), CONFIG_FILE: json.dumps(adapter.config, indent=2).encode()}


def _trained_tensors(file: Buffer, local: bytes | None) -> dict[str, RawTensor]:
    preprocessing_json, parameters = open_model(memoryview(file))
    arrays = _decoded(read_preprocessing(preprocessing_json), parameters)
    tensors = {name: RawTensor.of(values) for name, values in arrays.items()}
    if not local or (source := _script_source(file)) is None:
        return tensors
    try:
        own = read_raw(local)
    except ValueError as error:
        raise LearnerError(f"This member's excluded layers are damaged: {error!s:.200}.") from error
    layout = Layout.in_source(source)
    names = (*layout.excluded, *layout.unaveraged)
    return tensors | {name: own[name] for name in names if name in own}


def _decoded(preprocessing: Preprocessing, parameters: Buffer) -> dict[str, Floats32]:
    """Libraries round a variance differently, so use the one with which the job's worker loads the model."""
    if preprocessing.recipe.family.is_resident:
        return decode_arrays(stored_arrays(preprocessing, parameters))
    import torch

    from node.learning.training.flat_vector import tensors_of

    decoded = [decode_tensor(name, value, torch) for name, value in tensors_of(preprocessing, parameters).items()]
    return {name: value.numpy() for name, value in decoded}


def _has_learned(tensor: RawTensor) -> bool:
    """A buffer of zeros, such as BART's `final_logits_bias`, has learned nothing."""
    if not tensor.dtype.startswith(("F", "BF")) or not tensor.item_bytes:
        return False
    bits = np.frombuffer(tensor.data, f"<u{tensor.item_bytes}")
    # The shift drops the sign, because -0.0 is zero too.
    return bool((bits << 1).any())


def _encode(tensors: dict[str, RawTensor]) -> bytes:
    return bytes(gather_raw(tensors, STATE_METADATA))


def _script_source(file: Buffer) -> str | None:
    recipe = read_preprocessing(open_model(memoryview(file))[0]).recipe
    return recipe.model.source if isinstance(recipe.model, Program) and recipe.family.is_resident else None


def _names(names: list[str]) -> str:
    """The proposer has chosen them."""
    return printable(format_names(names))
