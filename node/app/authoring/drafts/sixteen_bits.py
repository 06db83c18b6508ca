"""Drafts 16-bit updates for a large model, with a `max_update` that suits its training."""

import math
import sys
from dataclasses import dataclass
from typing import Final

import numpy as np
import safetensors

from node.app.authoring.files.protection_tables import MAX_UPDATE
from node.base.ml.normalization import STATISTICS_SCALE
from node.base.ml.precision import is_drowned, power_of_two_above
from node.learning.script.environment import ScriptError
from node.learning.script.process import ScriptProcess
from node.ledger.contracts.training.aggregation import SIXTEEN_BITS_SINCE

FULL_WIDTH_VALUES_MAX: Final = 2_500_000
"""10 MB in float32."""
HEADROOM: Final = 32
"""Other members and later rounds may change a value by more than the trial did."""
MAX_UPDATE_MIN: Final = 2**-9
"""The smallest power of two that the ledger's billionths hold exactly."""
NOISE_SHARE: Final = 2**-14
"""About the noise in a changed value of the first round's average, as a share of `max_update`."""
_TRIAL: Final = {
    "do": "train",
    "round": 1,
    "first_round": 1,
    "model_round": None,
    "is_alone": True,
    "secret_seeds": False,
}


@dataclass(frozen=True, slots=True)
class SixteenBits:
    """The drafted encoding."""

    peak: float | None = None
    """The largest change of a value in a trial round, if there was a usable one."""
    is_too_coarse: bool = False
    """Whether 16 bits would have drowned that round's update, so that the job keeps its full width."""

    @property
    def max_update(self) -> float:
        """The limit for each value's change in a round."""
        return MAX_UPDATE if self.peak is None else power_of_two_above(max(HEADROOM * self.peak, MAX_UPDATE_MIN))

    @property
    def settings(self) -> dict[str, float]:
        """The entries for `[aggregation]`."""
        limit = {"max_update": self.max_update}
        return limit if self.is_too_coarse else {"bits": 16, **limit}

    @property
    def note(self) -> str:
        """What the proposer must know about the settings."""
        if self.is_too_coarse:
            width = (
                "The model is large, but the draft does not have bits = 16, which halves a secure job's traffic: its "
                "rounding noise would have drowned much of a trial round's update."
            )
        else:
            width = "The model is large, so the draft has bits = 16, which halves a secure job's traffic."
        if self.peak is None:
            origin = "It is the default, because no trial round measured the changes. Lower it for fine-tuning."
        else:
            origin = (
                f"It is {HEADROOM} times the largest change in a trial round on your data, rounded up to a power of "
                "two, so it reveals that change roughly. Raise it if the learning rate grows after round 1."
            )
        return (
            f"{width} A secure job clips each value's change in a round to max_update, which is published to all "
            f"members. {origin}"
        )


def suits_sixteen_bits(initial: bytes, protocol: int | None) -> bool:
    """Whether this model, in safetensors format, is large enough, and the network is not known to be too old."""
    if protocol is not None and protocol < SIXTEEN_BITS_SINCE:
        return False
    tensors = safetensors.deserialize(initial)  # type: ignore[no-untyped-call]
    values: int = sum(math.prod(tensor["shape"]) for _, tensor in tensors)
    return values > FULL_WIDTH_VALUES_MAX


def try_round(process: ScriptProcess, initial: bytes) -> SixteenBits:
    """Have a script train one round. A failure doesn't stop the draft: this machine may be too small to train."""
    # Imported lazily: loads torch.
    from safetensors.torch import load

    print("lepton: the model is large, so one trial round chooses max_update for 16-bit updates", file=sys.stderr)
    try:
        _, (trained, _, _) = process.call(_TRIAL, [initial, b""])
    except ScriptError as error:
        print(f"lepton: the trial round failed, so max_update has its default. {error}", file=sys.stderr)
        return SixteenBits()
    before, after = load(initial), load(trained)
    peak = 0.0
    counts, squares = [], []
    for name, tensor in before.items():
        # Running statistics have their own encoding.
        if not tensor.numel() or name.endswith(("running_mean", "running_var")):
            continue
        changes = (after[name].float() - tensor.float()).abs_()
        if name in process.introduction.layout.buffers:
            changes /= STATISTICS_SCALE
        if not changes.isfinite().all():
            return SixteenBits()
        peak = max(peak, float(changes.max()))
        counts.append(float(changes.count_nonzero()))
        squares.append(float(changes.square_().sum()))
    if not peak:
        return SixteenBits()
    changed = np.array(counts)
    noise = NOISE_SHARE * SixteenBits(peak).max_update
    return SixteenBits(peak, is_drowned(changed, np.array(squares), changed * noise**2))
