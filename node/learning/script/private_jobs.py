"""The worker's side of `lepton.private`: a script and its job must agree on privacy, and the job sets the terms."""

import os
from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from node.base.messages import Message
from node.learning.script.environment import ScriptError
from node.learning.spec.privacy import PRIVACY_SETTING
from node.learning.spec.privacy_rules import SCRIPT_NOT_PRIVATE
from node.learning.spec.variables import EVALUATION_VARIABLE


def require_same_privacy(*, is_job_private: bool, is_script_private: bool) -> None:
    """Raise `ScriptError` unless both are private, or neither is. Any script can score a finished model."""
    if is_job_private and not is_script_private:
        raise ScriptError(f"The job is private, but {SCRIPT_NOT_PRIVATE}.")
    if is_script_private and not is_job_private and EVALUATION_VARIABLE not in os.environ:
        raise ScriptError(
            Message.of(
                "The script calls lepton.private, but the job has no [privacy]. Draft it with a guarantee, such as: "
                "{lepton job new} --script SCRIPT --data PATH --epsilon 4"
            )
        )


def round_terms(config: Mapping[str, Any], *, is_trial: bool) -> dict[str, Any] | None:
    """What `PrivateLoop.begin` needs for the round in a `config` of `train`. None if the job is not private."""
    if (privacy := config.get(PRIVACY_SETTING)) is None:
        return None
    rate_factor = privacy.learning_rate_decay ** config["round"]
    return {"noisy": asdict(config["noisy_round"]), "rate_factor": rate_factor, "is_trial": is_trial}
