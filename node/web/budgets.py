"""Sets a data set's first privacy budget. Any later change needs a command on the server."""

from starlette.requests import Request

from node.api import InvalidArgument, Member, Outcome
from node.app.consent.datasets.whereabouts import copied_to
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.threads import run_in_thread
from node.base.types import OrgId
from node.core.permits import Kind, Name


async def never_budgeted(request: Request, member: Member, org: str) -> list[str]:
    """This member's data sets, as `owner/name`, that can get a first budget."""
    own = [entry["data"] for entry in await member.data.list() if entry["owner"] == org]
    protected = await run_in_thread(lambda: _ever_budgeted(Folder(request.app.state.folder), OrgId(org), own))
    return [data for data in own if data not in protected]


async def set_first(
    request: Request, member: Member, *, name: str, epsilon: float, delta: float | None = None, unit: str | None = None
) -> Outcome:
    """A stolen sign-in must not be able to raise a budget, or to replace one that was stopped or removed."""
    org = (await member.status())["org"]
    if name not in await never_budgeted(request, member, org):
        raise InvalidArgument(
            Message.of(
                "Choose one of your own data sets that has never had a privacy budget, and is not a copy of one that "
                "has. Only the operator can change or replace a budget, on the server."
            )
        )
    return await member.privacy.set_budget(name, epsilon=epsilon, delta=delta, unit=unit)


def _ever_budgeted(folder: Folder, org: OrgId, own: list[str]) -> set[str]:
    """By the member's own journal. Copies count too, because a copy's budget stands in for the original's. Blocks."""
    journal = journal_of(folder).read()
    budgeted = {data for data in own if journal.history(Name.of(Kind.BUDGET, data))}
    if not budgeted:
        return budgeted
    return budgeted | copied_to(folder, org, journal.lineage, budgeted)
