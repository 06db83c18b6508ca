"""Says in words that columns lie outside the expected range, and how to go on; imports nothing that reads rows."""

import shlex
from collections.abc import Collection, Mapping

from node.base.ports import LearnerError


def require_ranges(outside: Mapping[str, str], accepted: Collection[str]) -> None:
    """Raise `LearnerError` for columns `outside` (in words, by name) that are not `accepted`."""
    left = {name: words for name, words in outside.items() if name not in accepted}
    if left:
        columns = "; ".join(f"column {name}: {words}" for name, words in left.items())
        options = " ".join(f"--accept-range {shlex.quote(name)}" for name in left)
        raise LearnerError(
            f"{columns[0].upper()}{columns[1:]}. Is it another unit, or a point between thousands? Then mend the file, "
            f"as with lepton data convert. If it is right, add {options}"
        )
