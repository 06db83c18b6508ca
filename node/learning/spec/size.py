"""The largest model that a network can train, which depends on its protocol version."""

from typing import Final

from node.base.ml.ports import LearnerError
from node.learning.spec.settings import PARAMETERS_MAX
from node.ledger.contracts.training.types import HUGE_MODELS_SINCE, LARGE_MODELS_SINCE
from node.ledger.protocol import LATEST

EARLIER_LIMITS: Final = ((HUGE_MODELS_SINCE, 2**28), (LARGE_MODELS_SINCE, 2**26))
"""Each version that raised the limit, newest first, and the limit of the releases that may be members until then."""


def require_size(values: int, protocol: int = LATEST) -> None:
    """Raise `LearnerError` if a model with this many values to average is too large for the protocol version."""
    if values > PARAMETERS_MAX:
        raise LearnerError(
            f"The model has {values:,} values to average, but the limit is {PARAMETERS_MAX:,}. Use a smaller model, "
            "or train only a part of it, such as LoRA adapters: frozen parameters don't count."
        )
    for version, limit in EARLIER_LIMITS:
        if values > limit and protocol < version:
            raise LearnerError(
                f"The model has {values:,} values to average. More than {limit:,} need protocol version {version}, "
                f"but the network has {protocol}. To adopt it, run `lepton network upgrade`."
            )
