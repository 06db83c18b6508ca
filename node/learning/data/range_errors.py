"""Reports out-of-range columns. Separate from `ranges` so that it can be imported without pyarrow."""

import shlex
from collections.abc import Collection, Mapping

from node.ml.ports import LearnerError

NO_SHARED_CATEGORY = "no value is one of the job's categories"
"""How the reason for a categorical column begins."""


def require_ranges(outside: Mapping[str, str], accepted: Collection[str]) -> None:
    """Raise `LearnerError` if a column in `outside`, which maps names to reasons, is not in `accepted`."""
    rejected = {name: reason for name, reason in outside.items() if name not in accepted}
    if rejected:
        columns = "; ".join(f"column {name}: {reason}" for name, reason in rejected.items())
        options = " ".join(f"--accept-range {shlex.quote(name)}" for name in rejected)
        raise LearnerError(
            f"{columns[0].upper()}{columns[1:]}. {_advice(rejected.values())}. If the values are correct, add {options}"
        )


def _advice(reasons: Collection[str]) -> str:
    units = "Check the unit and the thousands separator, and fix the file with lepton data convert"
    names = "Map your values to the job's categories with lepton data convert, or the model treats them as unrelated"
    return ". ".join(dict.fromkeys(names if reason.startswith(NO_SHARED_CATEGORY) else units for reason in reasons))
