"""Any error of a task on data may quote rows. So only the task's log has it in full."""

from node.base.work import without_details
from node.engine.tasks.documents import FAILURE_CHARACTERS_MAX


def redacted(failure: str, org: str) -> str:
    """What failed and where. `org` is the member whose `lepton task logs` shows the rest."""
    if without_details(failure) == failure:
        return failure
    text = f"{without_details(failure)}. The reason may quote rows, so it is only in the task's log at {org}."
    return text[:FAILURE_CHARACTERS_MAX]
