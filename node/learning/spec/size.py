"""The largest model that a network can train, which depends on its protocol version."""

from typing import Final

from node.learning.spec.settings import PARAMETERS_MAX
from node.ledger.contracts.training.types import LARGE_MODELS_SINCE
from node.ledger.protocol import LATEST
from node.ml.ports import LearnerError

EARLIER_PARAMETERS_MAX: Final = 2**26
"""The limit of releases before 0.4.0, which may be members until the network adopts `LARGE_MODELS_SINCE`."""


def require_size(values: int, protocol: int = LATEST) -> None:
    """Raise `LearnerError` if a model with this many values to average is too large for the protocol version."""
    if values > PARAMETERS_MAX:
        raise LearnerError(
            f"The model has {values:,} values to average, but the limit is {PARAMETERS_MAX:,}. Use a smaller model, "
            "or train only a part of it, such as LoRA adapters: frozen parameters don't count."
        )
    if values > EARLIER_PARAMETERS_MAX and protocol < LARGE_MODELS_SINCE:
        raise LearnerError(
            f"The model has {values:,} values to average. More than {EARLIER_PARAMETERS_MAX:,} need protocol version "
            f"{LARGE_MODELS_SINCE}, but the network has {protocol}. To adopt it, run `lepton network upgrade`."
        )
