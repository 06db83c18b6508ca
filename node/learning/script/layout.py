"""What a draft records about a script's model. This module must not import torch."""

import json
from dataclasses import asdict, dataclass, field
from typing import Final

from pydantic import TypeAdapter

from node.base.sandbox.bundle import BundleError, files_in
from node.learning.script.environment import ScriptError
from node.learning.spec.misfit import MISFIT_ADVICE

SCRIPT_FOLDER: Final = "training-script"
"""The script's place in the program's folder. It is no module name, so the worker never imports it."""
LAYOUT_FILE: Final = "model.json"
FROZEN_FILE: Final = "frozen.json"
"""The sketches of the frozen parameters, if there are any. See `node.learning.script.frozen`."""
DATA_PLACEHOLDER: Final = "{data}"
"""Stands for the approved data's path in a script's arguments."""
VERSION_SETTING: Final = "script_version"
"""The key in a job's `config` for the rules that its draft follows. Without it, the job is from version 1."""
VERSION: Final = 2
"""From version 2, it is an error to train parameters outside the model. Before, it is a warning."""
METRICS_SETTING: Final = "script_metrics"
"""The key in a job's `config` for the names of the metrics that `evaluate` returned in the draft."""
WORKING_FILES_SETTING: Final = "working_files"
"""The key in a job's `config` for those of the script's own files that also appear in its working directory."""


def uncompiled(name: str) -> str:
    """A tensor's name without the wrappers that `torch.compile` adds."""
    return ".".join(part for part in name.split(".") if part != "_orig_mod")


@dataclass(frozen=True, slots=True)
class Layout:
    """How a model's tensors are treated, by their names."""

    parameters: dict[str, str]
    """The averaged parameters, with their types and shapes, such as `float32[10, 64]`."""
    buffers: dict[str, str]
    """The same for the averaged buffers."""
    aliases: dict[str, str]
    """The first name of each tied tensor, by its other names."""
    excluded: list[str]
    """The tensors that `exclude` keeps at each member."""
    unaveraged: list[str]
    """The buffers that stay at each member because they cannot be averaged, such as integers."""
    frozen: str | None
    """A digest of the other frozen parameters, if there are any."""
    is_complete: bool
    """Whether the named tensors make up the model's whole state dict."""
    instance_variances: list[str] = field(default_factory=list)
    """The running variances of InstanceNorm layers, which are not pooled."""
    from_sums: list[str] = field(default_factory=list)
    """Those of the `unaveraged` buffers that each member computes from the totals of `lepton.sum`."""
    same: dict[str, str] = field(default_factory=dict)
    """The draft's values of `lepton.same`, as JSON or as digests."""

    def encode(self) -> str:
        """The layout as JSON."""
        # These keys are omitted if empty, so that a stored job's layout keeps its encoding.
        fields = {key: value for key, value in asdict(self).items() if value or key not in ("from_sums", "same")}
        return json.dumps(fields, indent=1)

    @staticmethod
    def decode(text: str | bytes) -> Layout:
        """The inverse of `encode`."""
        return Layout(**json.loads(text))

    @staticmethod
    def in_source(source: str) -> Layout:
        """The layout in a program's source, which is untrusted. Raises `ScriptError`."""
        try:
            return TypeAdapter(Layout).validate_json(files_in(source)[LAYOUT_FILE])
        except (BundleError, KeyError, ValueError) as error:
            raise ScriptError(f"The program has no valid {LAYOUT_FILE}. Draft the job again.") from error

    @property
    def wrapped_name(self) -> str:
        """The name of a parameter that may be inside `DataParallel`, or an empty string."""
        return next((name for name in self.parameters if "module" in name.split(".")), "")

    def dtype_of(self, name: str) -> str:
        """The name of an averaged tensor's type in `torch`."""
        return (self.parameters.get(name) or self.buffers[name]).partition("[")[0]

    def shape_of(self, name: str) -> tuple[int, ...]:
        """The shape of an averaged tensor."""
        text = self.parameters.get(name) or self.buffers[name]
        return tuple(json.loads(text[text.index("[") :]))

    def require_same(self, drafted: Layout, *, is_continued: bool = False) -> None:
        """Raise `ScriptError` unless this member's model has the drafted job's averaged tensors."""
        own, expected = self._shapes(), drafted._shapes()
        if names := [name for name in own | expected if own.get(name) != expected.get(name)]:
            here, there = (shapes.get(names[0], "absent, frozen or excluded") for shapes in (own, expected))
            advice = f" {MISFIT_ADVICE}" if is_continued else ""
            raise ScriptError(
                f"The script's model differs from the drafted one: `{names[0]}` is {here} here, but {there} in the "
                "job. If its rows are this member's own, such as its customers, keep the layer at each member with "
                "`exclude`. Fix its size in the script only if all members share the rows, as with a vocabulary. Then "
                f"draft the job again.{advice}"
            )

    def _shapes(self) -> dict[str, str]:
        kinds = (("parameter", self.parameters), ("buffer", self.buffers))
        return {name: f"a {kind} of shape {text[text.index('[') :]}" for kind, of in kinds for name, text in of.items()}
