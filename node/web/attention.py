"""Collects what needs the operator's attention: pending decisions and daemon errors."""

from dataclasses import dataclass

from starlette.requests import Request

from node.api import Member
from node.api.shapes import HealthFinding, InboxEntry, Status
from node.base.messages import Message
from node.web.i18n import Translations
from node.web.sessions import may


@dataclass(frozen=True, slots=True)
class Need:
    """An item that needs attention."""

    text: str
    """An English format string, filled in from `facts`."""
    facts: dict[str, object]
    link: str = ""
    """The page on which to act, or empty if there is none."""

    def shown(self, translate: Translations) -> str:
        """The sentence in the page's language."""
        facts = {name: translate.message(str(fact)) for name, fact in self.facts.items()}
        return translate(self.text, **facts)


def warnings(status: Status, *, with_details: bool) -> list[Need]:
    """The daemon's warnings. The details of a training error may quote the member's data."""
    errors = [status["silent_because"], status["unfit_because"], status.get("permits_error"), *status["warnings"]]
    for withdrawal in status.get("withdrawals", ()):
        errors.append(Message.of("Pending on the ledger, and in force here: {what}.", what=withdrawal["what"]))
    if paused := status.get("paused_because"):
        errors.append(Message.of("All use of data is paused: {why}", why=paused))
    items = [Need("{trouble}", {"trouble": error}) for error in errors if error]
    for name, why in status.get("paused_data", {}).items():
        if with_details:
            items.append(Need("{trouble}", {"trouble": why}, "/data"))
        else:
            undetailed = Message.of("{name} is paused. This member's operator can see why.", name=name)
            items.append(Need("{trouble}", {"trouble": undetailed}))
    items += [Need("{trouble}", {"trouble": notice["what"]}) for notice in status.get("purge_notices", ())]
    if status["trouble"] and with_details:
        items.append(Need("This member cannot train: {trouble}", {"trouble": status["trouble"]}))
    elif status["trouble"]:
        items.append(Need("This member cannot train. Its operator can see why.", {}))
    if with_details:
        errors = [*status.get("notification_errors", ())]
        items += [Need("Notifications cannot be sent: {trouble}", {"trouble": error}) for error in errors]
    if error := status.get("compute_error"):
        items.append(Need("This member cannot run tasks: {trouble}", {"trouble": error if with_details else "…"}))
    return items


def self_check(status: Status, *, with_details: bool) -> list[Need]:
    """The findings of the self-check. Their details name files on the server."""
    findings = status.get("findings", ())
    if findings and not with_details:
        return [Need("The self-check has found a problem. This member's operator can see it.", {})]
    # The advice is a command line, which only the operator can run.
    text = "Self-check: {trouble}. For the fix, the operator can run lepton doctor on the server."
    return [Need(text, {"trouble": finding["says"]}) for finding in findings]


def describe_finding(finding: HealthFinding) -> str:
    """What is wrong, and what to do."""
    return f"{finding['says']}. Fix: {finding['advice']}"


async def inbox_for(request: Request, member: Member) -> list[InboxEntry]:
    """The entries of the member's inbox that the request's user can decide."""
    return [entry for entry in await member.inbox() if may(request, entry["operation"])]


async def decisions(request: Request, member: Member) -> list[Need]:
    """The user's inbox."""
    return [need_of(entry) for entry in await inbox_for(request, member)]


def need_of(entry: InboxEntry) -> Need:
    """An entry of the inbox, as the dashboard shows it."""
    return Need(entry["text"], dict(entry["facts"]), entry["page"])
