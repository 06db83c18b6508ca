"""The page that shows who may use this member's data now."""

import re
from collections.abc import Mapping
from typing import Final

from starlette.requests import Request

from node.api import Member
from node.api.oversight.audit_wording import person_text
from node.api.oversight.permit_text import expiry_text, limits_text
from node.api.permit_shapes import PermitSummary
from node.app.consent.kinds.registry import KINDS
from node.app.folder.settings import Folder
from node.app.folder.vaults import stored_versions
from node.base.threads import run_in_thread
from node.web.pages import PageData
from node.web.permissions import require_role
from node.web.sessions import may

_FILTERS: Final = ("data", "org", "kind")
_WITH_OPTIONS: Final = ("options", "question")
"""The labels of the texts that Lepton writes as a command's options."""
_DASHES: Final = re.compile(r"(?<!\S)--(?=[a-z])")


async def permits(member: Member, request: Request) -> PageData:
    """The page `/permits`, filtered by `data`, `org` and `kind`.

    `?all=yes` adds ended permits and pinned keys, and `?id=ID` shows one in full.
    """
    notices: list[str] = []
    shows_all = "all" in request.query_params
    filters = {name: request.query_params.get(name, "") for name in _FILTERS}
    id_ = request.query_params.get("id")
    details = None
    if id_:
        require_role(request, "permits.show")
        details = await member.permits.show(id_)
    async with Member(request.app.state.folder, say=notices.append) as reader:
        if details is None:
            listed = await reader.permits.list(all=shows_all)
        else:
            listed = await reader.permits._summaries(lambda item: item.permit.name.id == details["id"])
    is_admin = may(request, "requests.grant")
    facts = {
        "confirmable": [kind.name.lower() for kind, rules in KINDS.items() if is_admin or not rules.needs_admin],
        "permits": [permit for permit in listed if _matches(permit, filters)],
        "own_data": await run_in_thread(lambda: _own_data(member)),
        "unfiltered": listed,
        "filters": filters,
        "details": details,
        "shows_all": shows_all,
        "notices": notices,
        "limits": limits_text,
        "expiry_text": expiry_text,
        "person_text": person_text,
        "without_options": without_options,
    }
    return PageData("permits.html", "Permits", facts)


def without_options(label: str, text: str) -> str:
    """A term or a recorded value for a reader without a terminal: `by age` instead of `--by age`."""
    if label in _WITH_OPTIONS and _DASHES.search(text):
        return _DASHES.sub("", text)
    return text


def _own_data(member: Member) -> list[str]:
    """The member's data sets in its vault, as `owner/name`. Blocks."""
    org = member._session.settings.org_id
    try:
        stored = stored_versions(Folder(member._session.folder), org)
    except OSError:
        return []  # Permits can be stopped without the vault.
    return [f"{org}/{name}" for name, numbers in stored.items() if numbers]


def _matches(permit: PermitSummary, filters: Mapping[str, str]) -> bool:
    values = {"data": permit["data"], "org": permit["recipients"], "kind": [permit["kind"]]}
    return all(wanted in values[name] for name, wanted in filters.items() if wanted)
