"""Finds the environment variables that a user's code or config depends on here, and that a job will lack."""

import os
import re
from collections.abc import Iterable
from typing import Final

from node.base.environment import child_environment
from node.base.messages import Message
from node.learning.adapter.results import OFFLINE_ENVIRONMENT

# A string that is not assigned to, Hydra's ${oc.env:NAME}, or $NAME.
_USE: Final = re.compile(r"""["']([A-Za-z]\w*)["'](?!\]\s*=[^=])|(?:env:\s*|\$\{?)([A-Za-z]\w*)""")
_SET_BY_LEPTON: Final = ("LEPTON_", "GRPC_", "ARROW_", "PYTHONUNBUFFERED", "MPLBACKEND", "PWD")


def variable_notes(texts: Iterable[str]) -> list[str]:
    """A warning if the texts name any. It never has their values, which may be secrets."""
    used = {quoted or expanded for text in texts for quoted, expanded in _USE.findall(text)}
    lacking = (used & os.environ.keys()) - child_environment().keys() - OFFLINE_ENVIRONMENT.keys()
    if not (names := sorted(name for name in lacking if not name.startswith(_SET_BY_LEPTON))):
        return []
    return [
        Message.finding(
            "variables-not-set",
            "your code or config uses environment variables that are set here, but not in a job: {names}. Unset "
            "them, and put any value that is no secret in an argument or the config.",
            names=", ".join(names),
        )
    ]
