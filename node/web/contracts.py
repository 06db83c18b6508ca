"""The pages of access contracts: a deployed one, and the editor that checks one before its deployment."""

from typing import Any

from starlette.requests import Request
from starlette.responses import Response

from node.api import Member
from node.api.contracts import decision_rows
from node.app.authoring.files.rules.templates import TEMPLATES, template_text
from node.base.config_files import parse_toml
from node.base.errors import EXPLAINED
from node.core.permits import Kind, Name
from node.web.actions import form_fields
from node.web.contract_text import contract_text
from node.web.data import OPERATIONS
from node.web.dispatch import perform
from node.web.pages import PageData, Pages
from node.web.permissions import without_paths
from node.web.sessions import may


async def contract(member: Member, request: Request) -> PageData:
    """The page `/contracts/OWNER/NAME`."""
    owner = request.path_params["owner"]
    details = await member.contracts.get(f"{owner}/{request.path_params['name']}")
    is_own = owner == (await member.status())["org"]
    permit = ""
    if is_own and may(request, "permits.stop"):
        permit = await _permit_of(member, details)
    return PageData("contract.html", details["contract"], {"contract": details, "is_own": is_own, "permit": permit})


async def editor(member: Member, request: Request) -> PageData:
    """The page `/contracts/edit`, which starts from `?contract=OWNER/NAME` or `?template=NAME`."""
    text = ""
    if name := request.query_params.get("contract"):
        versions = (await member.contracts.get(name))["history"]
        # The version that closes a contract has no data sets and no rules.
        text = contract_text(max(versions, key=lambda version: (bool(version["data"]), version["version"])))
    elif (template := request.query_params.get("template", "")) in TEMPLATES:
        text = template_text(template)
    return PageData("contract_editor.html", "Write a contract", _editor_facts(text, []), is_live=False)


async def check(pages: Pages, request: Request) -> Response:
    """Show the editor again, with the errors or the decisions of the text that it has sent."""
    fields = dict(await form_fields(request))
    text = fields.get("text", "")
    future_members = fields.get("future_members", "").replace(",", " ").split()
    facts = _editor_facts(text, future_members)
    try:
        facts["check"] = await perform(
            request, "contracts.check", {"text": text, "future_members": future_members}, "", []
        )
    except EXPLAINED as error:
        facts["error"] = without_paths(request, str(error))
    else:
        member = request.app.state.member
        name = parse_toml(text.removeprefix("\N{BYTE ORDER MARK}"))["name"]
        full_name = f"{(await member.status())['org']}/{name}"
        deployed = (await member.contracts.list())["contracts"]
        facts["is_deployed"] = any(entry["contract"] == full_name for entry in deployed)
        facts["decisions"] = list(decision_rows(facts["check"]["decisions"]))
        facts["operations"] = OPERATIONS
    return pages.render(request, "contract_editor.html", "Write a contract", facts)


def _editor_facts(text: str, future_members: list[str]) -> dict[str, Any]:
    return {"text": text, "future_members": future_members, "templates": TEMPLATES, "check": None, "error": ""}


async def _permit_of(member: Member, details: dict[str, Any]) -> str:
    """The id of a permit whose stop closes the contract, or empty if there is none."""
    if details.get("stopped_here"):
        return ""
    ids = {Name.of(Kind.RULE, details["contract"], version["version"]).id for version in details["history"]}
    return next((permit["id"] for permit in await member.permits.list() if permit["id"] in ids), "")
