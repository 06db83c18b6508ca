"""Reads and writes the tensors of a script's model."""

import hashlib
import json
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from fnmatch import fnmatchcase
from typing import Final

import safetensors.torch
import torch
from blake3 import blake3
from torch import nn
from torch.nn.modules.batchnorm import _BatchNorm
from torch.nn.parameter import is_lazy

from node.base.buffers.views import Gathered
from node.learning.program.loader import format_names
from node.learning.program.modes import merged_in_forward
from node.learning.program.modules import bytes_of, instance_variances
from node.learning.program.rebuilt_tensors import replace_unwritable
from node.learning.script.environment import ScriptError
from node.learning.script.isolation import kept_modes
from node.learning.script.layout import Layout, uncompiled
from node.learning.script.local_data import DATA_KEY
from node.learning.script.peft_adapter import Adapter
from node.learning.script.plan import Plan, calls
from node.learning.script.shards import parameter_of, rows_in
from node.learning.training.master_weights import MasterWeights
from node.learning.training.state_file import encode_state, require_exportable
from node.learning.training.tensor_views import gather_tensors, view_tensors

Tensors = Mapping[str, torch.Tensor]
Exclusion = str | type[nn.Module] | nn.Module
"""A pattern for the names of tensors, a type of module, or one of the model's modules."""

_BLOCK_VALUES: Final = 1 << 20
_STEP_MAX: Final = 2.0**-19
"""The quantization step of updates in the default range of ±4."""


class ModelTensors:
    """Divides a model's tensors into averaged, local and frozen ones. Methods raise `ScriptError`."""

    def __init__(self, model: nn.Module, exclude: Sequence[Exclusion]) -> None:
        if not isinstance(model, nn.Module):
            raise ScriptError(f"lepton.rounds needs a torch.nn.Module, got {type(model).__name__}.")
        self.model = model
        tensors = self._named()
        _require_supported(tensors)
        first: dict[int, str] = {}
        names = {name: first.setdefault(id(value), name) for name, value in tensors.items()}
        self._aliases = {name: original for name, original in names.items() if name != original}
        matches = {name for entry in exclude for name in _matching(model, list(names), entry)}
        self._excluded = list(dict.fromkeys(names[name] for name in names if name in matches))
        from_sums = [name for name in (Plan.current() or Plan()).from_sums if name in tensors.keys() - self._excluded]
        # Losses such as MONAI's convert their weights to float32 in `forward`, which doesn't count as a change.
        self._from_sums = {name: _digest(tensors[name].float()) for name in from_sums}
        self._parameters, self._buffers, self._unaveraged, self._frozen = (list[str]() for _ in range(4))
        for name in (name for name in first.values() if name not in self._excluded):
            value = tensors[name]
            if isinstance(value, nn.Parameter):
                (self._parameters if value.requires_grad else self._frozen).append(name)
            elif name in self._from_sums:
                self._unaveraged.append(name)
            else:
                is_averaged = value.is_floating_point() and value.numel() and value.isfinite().all()
                (self._buffers if is_averaged else self._unaveraged).append(name)
        if not self._parameters:
            raise ScriptError("The model has no trainable parameters to average. Check `requires_grad` and `exclude`.")
        self._shapes = {name: tensors[name].shape for name in (*self._parameters, *self._buffers)}
        self._names = set(tensors)
        self._digests: dict[str, bytes] = {}
        self._masters = MasterWeights(nn.Module(), {})

    def describe(self) -> Layout:
        """Return the layout, and remember the frozen tensors. The script can ask for no more sums."""
        calls.close()
        tensors = self._named()
        self._digests = {name: _digest(tensors[name]) for name in self._frozen}
        frozen = hashlib.sha256(b"".join(name.encode() + digest for name, digest in self._digests.items()))

        def types(names: Iterable[str]) -> dict[str, str]:
            return {name: f"{tensors[name].dtype}{list(tensors[name].shape)}".removeprefix("torch.") for name in names}

        return Layout(
            types(self._parameters),
            types(self._buffers),
            self._aliases,
            self._excluded,
            self._unaveraged,
            frozen.hexdigest() if self._frozen else None,
            not self._frozen and self.model.state_dict().keys() == tensors.keys(),
            instance_variances(self.model),
        )

    def trace(self) -> bytes:
        """Return the script's calls as JSON, for its draft. With sums, it also describes the tensors."""
        tensors = self._named()
        floating = [name for name in self._unaveraged if tensors[name].is_floating_point()]
        parameters = [*self._parameters, *self._frozen] if calls.sums else []
        buffers = [*self._buffers, *floating] if calls.sums else []
        fields = {
            "sums": [one.model_dump() for one in calls.sums],
            "values": calls.values,
            "same": calls.same,
            "shapes": {name: list(tensors[name].shape) for name in (*parameters, *buffers)},
            "parameters": {name: _digest(tensors[name]).hex() for name in parameters},
            "buffers": {name: _digest(tensors[name]).hex() for name in buffers},
        }
        return json.dumps(fields).encode()

    def buffers(self) -> bytes:
        """Return the averaged buffers as float32, in safetensors format."""
        tensors = self._named()
        return safetensors.torch.save({name: _dense(tensors[name]).float() for name in self._buffers})

    def adapter(self) -> bytes:
        """Return the model's PEFT adapter as JSON, for its draft. Empty if it has none."""
        adapter = Adapter.of(self.model, self._named())
        return b"" if adapter is None else adapter.encode().encode()

    def excluded(self) -> Tensors:
        """The tensors that the script keeps out of the average."""
        tensors = self._named()
        return {name: tensors[name] for name in self._excluded}

    def frozen(self) -> Tensors:
        """The other parameters that are not trained."""
        tensors = self._named()
        return {name: tensors[name] for name in self._frozen}

    def reshaped(self, local: bytes) -> list[str]:
        """The excluded tensors whose shape differs from that in `local`."""
        return self._reshaped(safetensors.torch.load(local))

    def _reshaped(self, own: Tensors) -> list[str]:
        tensors = self._named()
        return [name for name in self._excluded if name in own and own[name].shape != tensors[name].shape]

    def load(self, averaged: bytes, local: bytes, *, may_reshape: bool = False, afresh: Sequence[str] = ()) -> None:
        """Copy the global state and this member's own into the model, in place.

        The tensors in `afresh` keep the script's values. With `may_reshape`, so does an excluded one of another shape.
        """
        replace_unwritable(self.model)
        base = view_tensors(averaged)
        tensors = self._named()
        own = safetensors.torch.load(local) if local else {}
        own = {name: own[name] for name in (*self._excluded, *self._unaveraged) if name in own}
        own = {name: value for name, value in own.items() if name not in self._from_sums and name not in afresh}
        if (reshaped := self._reshaped(own)) and not may_reshape:
            raise ScriptError(
                f"The shape of {format_names(reshaped)} has changed since this member trained this model. Use the data "
                "that it was trained on, or continue its job with the new data."
            )
        own = {name: value for name, value in own.items() if name not in reshaped}
        for name, value in own.items():
            if value.shape != tensors[name].shape:
                # A buffer such as a quantization observer's gets its shape during training.
                tensors[name].resize_(value.shape)
        self._assign(base | own)
        self._masters = MasterWeights(self.model, base)

    def load_shard(self, shard: bytes) -> list[str]:
        """Copy pieces of float32 parameters into the model ahead of `load`, and return their names."""
        values, tensors = view_tensors(shard), self._named()
        with self._unmerged():
            for piece, value in values.items():
                _rows_of(piece, tensors).copy_(value)
        return list(values)

    def shard(self, pieces: Iterable[str]) -> Gathered:
        """Like `averaged`, for pieces of the parameters that it has checked and omitted."""
        tensors = self._named()
        return gather_tensors({piece: _rows_of(piece, tensors) for piece in pieces})

    def _assign(self, values: Tensors) -> None:
        tensors = self._named()
        if names := [
            name for name, value in values.items() if name not in tensors or tensors[name].shape != value.shape
        ]:
            raise ScriptError(
                f"The script removed or reshaped {format_names(names)}, so the global model no longer fits. If that is "
                "a cache, register it with persistent=False."
            )
        with self._unmerged():
            for name, value in values.items():
                tensors[name].copy_(value)

    @contextmanager
    def _unmerged(self) -> Iterator[None]:
        with kept_modes(self.model), torch.no_grad():
            for layer in self._merging_layers().values():
                layer.train()
            yield

    def undo_quantization(self, trained: bytes, loaded: bytes) -> None:
        """Go back to these trained parameters, if the loaded ones differ from them only by rounding.

        Training amplifies rounding errors, especially with autocast, so a job with one member would drift away from
        the original script. The next update includes the difference.
        """
        exact = view_tensors(trained)
        base = view_tensors(loaded)
        tensors = self._named()
        if all(torch.allclose(exact[name], base[name], rtol=0, atol=_STEP_MAX) for name in self._parameters):
            for name in self._parameters:
                if tensors[name].dtype == torch.float32:
                    tensors[name].detach().copy_(exact[name])

    def averaged(self, omitted: Container[str] = ()) -> Gathered:
        """Return the averaged tensors as float32, in safetensors format. Use the result before the model changes."""
        tensors = self._named()
        self._require_same(tensors)
        result = {name: tensors[name].detach() for name in self._shapes}
        result |= {name: value for name, value in self._masters.results().items() if name in result}
        if names := [name for name, value in result.items() if not _is_finite(value)]:
            raise ScriptError(
                f"The model has NaN or infinite values in {format_names(names)}. Lower the learning rate."
            )
        return gather_tensors({name: value for name, value in result.items() if name not in omitted})

    def parameters(self) -> dict[str, torch.Tensor]:
        """The parameters that are averaged. `averaged` reports one that training has removed."""
        tensors = self._named()
        return {name: tensors[name] for name in self._parameters if name in tensors}

    def batch_norms(self) -> dict[str, nn.Module]:
        """The BatchNorm layers whose statistics are averaged, by the name of their running mean."""
        layers = {f"{name}.running_mean".lstrip("."): layer for name, layer in self.model.named_modules()}
        return {name: layer for name, layer in layers.items() if isinstance(layer, _BatchNorm) and name in self._shapes}

    def local(self, data: str = "") -> bytes:
        """Return the tensors that stay at this member as safetensors, with the digest of their `data`. May be empty."""
        tensors = self._named()
        local = {name: _dense(tensors[name]) for name in (*self._excluded, *self._unaveraged)}
        if data:
            return safetensors.torch.save(local, {DATA_KEY: data})
        return safetensors.torch.save(local) if local else b""

    def state_dict(self, *, with_excluded: bool) -> bytes:
        """Return the model's own state dict, in safetensors format."""
        state, omitted = self.model.state_dict(), () if with_excluded else self._excluded
        tensors = self._named()
        require_exportable(state, sum(4 * tensors[name].numel() for name in self._shapes))
        return encode_state(
            {uncompiled(name): value for name, value in state.items() if self._aliases.get(name, name) not in omitted}
        )

    def _named(self) -> dict[str, torch.Tensor]:
        """The parameters and persistent buffers, under each of their names. Training may have replaced the objects."""
        tensors: dict[str, torch.Tensor] = dict(self.model.named_parameters(remove_duplicate=False))
        for prefix, layer in self.model.named_modules(remove_duplicate=False):
            for name, value in layer.named_buffers(prefix, recurse=False, remove_duplicate=False):
                is_persistent = name.rpartition(".")[2] not in layer._non_persistent_buffers_set
                if is_persistent and value.layout == torch.strided:
                    tensors[name] = value
        return tensors

    def _require_same(self, tensors: Tensors) -> None:
        added_or_removed = sorted(tensors.keys() ^ self._names)
        if names := added_or_removed or [name for name, shape in self._shapes.items() if tensors[name].shape != shape]:
            if any("weight_fake_quant" in name for name in names):
                raise ScriptError(
                    f"Quantization-aware training changed {format_names(names)}, and is not supported. Train without "
                    "`prepare_qat`, and quantize the exported model."
                )
            raise ScriptError(
                f"Training added, removed or reshaped {format_names(names)}. Finish building the model before "
                "lepton.rounds, because every round must have the same tensors."
            )
        if names := [name for name, digest in self._from_sums.items() if _digest(tensors[name].float()) != digest]:
            raise ScriptError(
                f"Training changed {format_names(names)}, which depends on lepton.sum, and so is not averaged. Keep "
                "the pooled value in a buffer of its own. To let it change at each member, list it in `exclude`."
            )
        merging, drifting = self._merging_layers(), merged_in_forward(self.model)

        def has_changed(name: str, digest: bytes) -> bool:
            # Merging an adapter and undoing that leaves rounding errors.
            if name in drifting or name.rpartition(".")[0] in merging:
                return tensors[name].requires_grad
            return _digest(tensors[name]) != digest

        if names := [name for name, digest in self._digests.items() if has_changed(name, digest)]:
            raise ScriptError(
                f"Training changed {format_names(names)}, which was frozen when lepton.rounds began, and so is not "
                "averaged. To unfreeze a layer later, leave it trainable until then, and freeze it inside the loop. "
                "To keep it at this member, list it in `exclude`. To average what `forward` updates, make it a buffer."
            )

    def _merging_layers(self) -> dict[str, nn.Module]:
        """The layers whose `eval()` may merge an adapter into their own frozen weight."""
        owners = {name.rpartition(".")[0] for name in self._frozen}
        layers = self.model.named_modules()
        return {name: layer for name, layer in layers if name in owners and type(layer).train is not nn.Module.train}


def _require_supported(tensors: Tensors) -> None:
    if names := [name for name, value in tensors.items() if is_lazy(value)]:
        raise ScriptError(f"The shape of {format_names(names)} is unknown. Call the model once before lepton.rounds.")
    if names := [name for name, value in tensors.items() if value.requires_grad and value.is_complex()]:
        raise ScriptError(
            f"Complex parameters cannot be averaged: {format_names(names)}. Store them as real tensors with a last "
            "dimension of 2, and call torch.view_as_complex in forward."
        )


def _matching(model: nn.Module, names: Sequence[str], entry: Exclusion) -> list[str]:
    if isinstance(entry, str):
        # A pattern that fits the compiled names keeps its meaning in running jobs. So does one for a wrapper's.
        for spelling in (str, uncompiled, "module.{}".format):
            if matches := [name for name in names if fnmatchcase(spelling(name), entry)]:
                return matches
        raise ScriptError(
            f"The pattern {entry!r} in `exclude` matches no tensor. The model's names end with "
            f'{format_names(names[-3:])}. To exclude a layer, write its name followed by ".*".'
        )
    if not isinstance(entry, nn.Module) and not (isinstance(entry, type) and issubclass(entry, nn.Module)):
        raise ScriptError(
            f'`exclude` takes patterns such as "head.*", types such as nn.BatchNorm2d, and modules, got {entry!r:.80}.'
        )
    layers = model.named_modules(remove_duplicate=False)
    paths = [path for path, one in layers if (isinstance(one, entry) if isinstance(entry, type) else one is entry)]
    prefixes = tuple(f"{path}." if path else "" for path in paths)
    if matches := [name for name in names if name.startswith(prefixes)]:
        return matches
    kinds = sorted({type(layer).__name__ for layer in model.modules() if layer._parameters or layer._buffers})
    raise ScriptError(
        f"The {(entry if isinstance(entry, type) else type(entry)).__name__} in `exclude` matches no tensor. The "
        f"model's layers with tensors are {format_names(kinds)}."
    )


def _rows_of(piece: str, tensors: Tensors) -> torch.Tensor:
    return tensors[parameter_of(piece)].detach()[rows_in(piece)]


def _dense(value: torch.Tensor) -> torch.Tensor:
    """A contiguous copy on the CPU."""
    return value.detach().as_subclass(torch.Tensor).to("cpu", copy=True).contiguous()


def _is_finite(value: torch.Tensor) -> bool:
    """Whether it is finite as float32. `isfinite` needs more memory than its input."""
    flat = value.as_subclass(torch.Tensor).reshape(-1)
    blocks = (flat[at : at + _BLOCK_VALUES].float() for at in range(0, len(flat), _BLOCK_VALUES))
    # A sum is much faster, and is finite only if all its terms are. But it can overflow.
    return all(block.sum().isfinite() or block.isfinite().all() for block in blocks)


def _digest(value: torch.Tensor) -> bytes:
    return blake3(bytes_of(value.as_subclass(torch.Tensor))).digest()
