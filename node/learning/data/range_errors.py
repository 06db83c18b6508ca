"""Reports out-of-range columns. Separate from `ranges` so that it can be imported without pyarrow."""

import shlex
from collections.abc import Collection, Mapping

from node.ml.ports import LearnerError


def require_ranges(outside: Mapping[str, str], accepted: Collection[str]) -> None:
    """Raise `LearnerError` if a column in `outside`, which maps names to reasons, is not in `accepted`."""
    rejected = {name: reason for name, reason in outside.items() if name not in accepted}
    if rejected:
        columns = "; ".join(f"column {name}: {reason}" for name, reason in rejected.items())
        options = " ".join(f"--accept-range {shlex.quote(name)}" for name in rejected)
        raise LearnerError(
            f"{columns[0].upper()}{columns[1:]}. Check the unit and the thousands separator, and fix the file with "
            f"lepton data convert. If the values are correct, add {options}"
        )
