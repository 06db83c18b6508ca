"""The forms that derive a data set: a join, and a copy with fewer columns."""

from collections.abc import Sequence

from starlette.requests import Request

from node.api import InvalidArgument, Member
from node.api.data_results import Joined
from node.app.folder.settings import Folder
from node.app.folder.vaults import latest_record
from node.base.messages import Message
from node.base.threads import run_in_thread
from node.base.toml_text import setting
from node.base.types import OrgId
from node.web.sessions import may


async def droppable_columns(request: Request, org: str, data: str) -> list[str]:
    """Those of the latest version of `owner/name` in the vault, if the user may copy it."""
    if not may(request, "data.drop_columns"):
        return []
    version = await run_in_thread(lambda: latest_record(Folder(request.app.state.folder), OrgId(org), data))
    return [] if version is None else [column.name for column in version.columns]


async def drop_columns(
    request: Request,
    member: Member,
    *,
    table: str,
    name: str,
    omit: Sequence[str],
    read_as: Sequence[str] = (),
    accept: Sequence[str] = (),
) -> Joined:
    """Store a conversion that only drops columns. A grant covers whole files, so this is how to share fewer."""
    org = (await member.status())["org"]
    columns = await droppable_columns(request, org, table if "/" in table else f"{org}/{table}")
    if columns and set(columns) <= set(omit):
        raise InvalidArgument(Message.of("The copy would have no columns. Keep at least one."))
    conversions = await run_in_thread(lambda: setting("drop", list(omit)))
    converted = await member.data.convert(table, name=name, conversions=conversions, read_as=read_as, accept=accept)
    assert converted.stored is not None, "a conversion with a name is stored"
    return converted.stored
