"""Who ran a job's training loop, which decides the settings that applied. Format 1 assumes that it was Lepton.

A card must render alike forever, so this reads a source with patterns, not with one Python version's parser.
"""

import re
from collections.abc import Mapping
from enum import Enum, auto
from typing import Any, Final

_DEFINES_TRAIN: Final = re.compile(r"^def train\(", re.MULTILINE)
_MAY_DEFINE_TRAIN: Final = re.compile(
    r"""\b(def|import|as|class|for)\s+train\b|(?<![.\w])train["']?[ \t]*([=,:;)\]#\\\r]|$)|import[ \t]*\*""",
    re.ASCII | re.MULTILINE,
)


class Loop(Enum):
    """The owner of the loop."""

    LEPTON = auto()
    FLOWER_APP = auto()
    SCRIPT = auto()
    TRAIN_FUNCTION = auto()
    UNKNOWN = auto()
    """A program that may have a `train` function, such as a folder, whose source is not on the ledger."""


def loop_of(recipe: Mapping[str, Any]) -> Loop:
    """The owner of this recipe's loop."""
    model = recipe.get("model")
    # A private job rejects every loop but Lepton's.
    if not isinstance(model, dict) or model.get("kind") != "program" or recipe.get("privacy") is not None:
        return Loop.LEPTON
    match model:
        case {"config": {"initial_arrays": _, "script": _}}:
            return Loop.SCRIPT
        case {"config": {"initial_arrays": _}}:
            return Loop.FLOWER_APP
        case {"source": str(source)} if source and not source.startswith("==> "):
            if _DEFINES_TRAIN.search(source):
                return Loop.TRAIN_FUNCTION
            return Loop.UNKNOWN if _MAY_DEFINE_TRAIN.search(source) else Loop.LEPTON
    return Loop.UNKNOWN
