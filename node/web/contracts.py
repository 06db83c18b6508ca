"""The pages of access contracts: a deployed one, and the editor that checks one before its deployment."""

import secrets
from dataclasses import dataclass
from typing import Any, Final

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from node.api import Member
from node.api.contracts import decision_rows
from node.app.authoring.files.rules.templates import TEMPLATES, template_text
from node.base.config_files import parse_toml
from node.base.errors import EXPLAINED
from node.base.messages import Message
from node.core.permits import Kind, Name
from node.web.contract_text import contract_text
from node.web.data import OPERATIONS
from node.web.dispatch import perform
from node.web.fields import form_fields
from node.web.pages import PageData
from node.web.permissions import User, without_paths
from node.web.sessions import may, user_of

DRAFTS_MAX: Final = 64


async def contract(member: Member, request: Request) -> PageData:
    """The page `/contracts/OWNER/NAME`."""
    owner = request.path_params["owner"]
    details = await member.contracts.get(f"{owner}/{request.path_params['name']}")
    is_own = owner == (await member.status())["org"]
    permit = ""
    if is_own and may(request, "permits.stop"):
        permit = await _permit_of(member, details)
    return PageData("contract.html", details["contract"], {"contract": details, "is_own": is_own, "permit": permit})


@dataclass(frozen=True, slots=True)
class _Draft:
    """What the editor has sent to be checked."""

    text: str
    future_members: tuple[str, ...] = ()


class Editor:
    """The page `/contracts/edit`. Each check gets an address, to which Cancel, Back and a reload can return."""

    def __init__(self) -> None:
        self._drafts: dict[tuple[User | None, str], _Draft] = {}

    async def page(self, member: Member, request: Request) -> PageData:
        """Start from `?contract=OWNER/NAME` or `?template=NAME`, or show the check of `?draft=TOKEN`."""
        query = request.query_params
        if "draft" not in query:
            return _editor_page(_Draft(await _first_text(member, request)))
        draft = self._drafts.get((user_of(request), query["draft"]))
        if draft is None:
            error = Message.of("This draft is no longer available. Paste the contract again.")
            return _editor_page(_Draft(""), error=error)
        return await _checked_page(member, request, draft)

    async def check(self, request: Request) -> Response:
        """Keep the text that the editor has sent, and redirect to its check."""
        fields = dict(await form_fields(request))
        future_members = fields.get("future_members[lines]", "").split()
        token = secrets.token_urlsafe(12)
        self._drafts[user_of(request), token] = _Draft(fields.get("text", ""), tuple(future_members))
        while len(self._drafts) > DRAFTS_MAX:
            del self._drafts[next(iter(self._drafts))]
        return RedirectResponse(f"/contracts/edit?draft={token}", 303)


async def _first_text(member: Member, request: Request) -> str:
    if name := request.query_params.get("contract"):
        versions = (await member.contracts.get(name))["history"]
        # The version that closes a contract has no data sets and no rules.
        return contract_text(max(versions, key=lambda version: (bool(version["data"]), version["version"])))
    template = request.query_params.get("template", "")
    return template_text(template) if template in TEMPLATES else ""


async def _checked_page(member: Member, request: Request, draft: _Draft) -> PageData:
    arguments = {"text": draft.text, "future_members": list(draft.future_members)}
    try:
        check = await perform(request, "contracts.check", arguments, "", [])
    except EXPLAINED as error:
        return _editor_page(draft, error=without_paths(request, str(error)))
    name = parse_toml(draft.text.removeprefix("\N{BYTE ORDER MARK}"))["name"]
    full_name = f"{(await member.status())['org']}/{name}"
    deployed = (await member.contracts.list())["contracts"]
    return _editor_page(
        draft,
        check=check,
        is_deployed=any(entry["contract"] == full_name for entry in deployed),
        decisions=list(decision_rows(check["decisions"])),
        operations=OPERATIONS,
    )


def _editor_page(draft: _Draft, **facts: object) -> PageData:
    defaults = {"draft": draft, "templates": TEMPLATES, "check": None, "error": ""}
    return PageData("contract_editor.html", "Write a contract", defaults | facts, is_live=False)


async def _permit_of(member: Member, details: dict[str, Any]) -> str:
    """The id of a permit whose stop closes the contract, or empty if nothing is left to close."""
    if all(version["status"] not in ("active", "scheduled") for version in details["history"]):
        return ""
    ids = {Name.of(Kind.RULE, details["contract"], version["version"]).id for version in details["history"]}
    # A version that only refuses has no permit, but stopping an earlier one closes the whole contract.
    permits = [permit for permit in await member.permits.list(all=True) if permit["id"] in ids]
    permits.sort(key=lambda permit: permit["state"] != "active")
    return permits[0]["id"] if permits else ""
