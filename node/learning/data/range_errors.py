"""Reports out-of-range columns. Separate from `ranges` so that it can be imported without pyarrow."""

from collections.abc import Collection, Mapping

from node.base.messages import Message, has_code
from node.base.ml.ports import LearnerError

NO_SHARED_CATEGORY = "no-shared-category"
"""The code of the reason for a categorical column."""


def require_ranges(outside: Mapping[str, str], accepted: Collection[str]) -> None:
    """Raise `LearnerError` if a column in `outside`, which maps names to reasons, is not in `accepted`."""
    rejected = {name: reason for name, reason in outside.items() if name not in accepted}
    if rejected:
        columns = "; ".join(f"column {name}: {reason}" for name, reason in rejected.items())
        options = Message(" ").join(Message.remedy("accept_range", name) for name in rejected)
        raise LearnerError(
            Message.error(
                "out-of-range",
                "{findings}. {advice}. If the values are correct, add {accept_range}",
                findings=columns[0].upper() + columns[1:],
                advice=_advice(rejected.values()),
                accept_range=options,
            )
        )


def _advice(reasons: Collection[str]) -> str:
    units = "Check the unit and the thousands separator, and fix the file with lepton data convert"
    names = "Map your values to the job's categories with lepton data convert, or the model treats them as unrelated"
    return ". ".join(dict.fromkeys(names if has_code(reason, NO_SHARED_CATEGORY) else units for reason in reasons))
