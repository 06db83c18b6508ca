"""Chooses the study that a command means if it names none. All functions raise `InvalidArgument`."""

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from node.analytics.spec.plan import Plan, encode_plan, parse_plan
from node.api.errors import InvalidArgument
from node.api.session import Session
from node.api.shapes import Study, StudySummary
from node.app.text.member_lists import some_of
from node.app.text.open_studies import latest_versions
from node.base.messages import Message
from node.base.types import OrgId
from node.edge.rpc import topics
from node.ledger.contracts.studies import StudyTerms

if TYPE_CHECKING:
    from node.app.authoring.files.studyfile import StudyFile


def short(id_: str) -> str:
    """The prefix by which messages name a study or a query."""
    return id_[:8]


def file_of(study: Study) -> "StudyFile":
    """The study as its file."""
    from node.app.authoring.files.studyfile import from_terms

    return from_terms(
        StudyTerms(
            study["name"],
            study["purpose"],
            tuple(map(OrgId, study["owners"])),
            tuple(map(OrgId, study["analysts"])),
            tuple(study["kinds"]),
            study["quota"],
            study["expires_ms"],
            encode_plan(plan_of(study)),
        ),
        study.get("about"),
        study.get("keep_until"),
    )


def plan_of(study: Study) -> Plan:
    """The study's plan."""
    if study["plan"] is None:
        raise InvalidArgument(
            Message.error(
                "invalid-plan",
                "the plan of study {study} is invalid, or from a newer version of Lepton; ask {proposer} to replace "
                "it with: {lepton study amend elsewhere} {study} --file FILE",
                study=short(study["id"]),
                proposer=study["proposer"],
            )
        )
    return parse_plan(study["plan"])


def why_unusable(study: StudySummary, org: str) -> str:
    """Why this member cannot query the study now, and what to do; empty if it can."""
    id_ = short(study["id"])
    amend = Message.of("to continue, run: {lepton study amend} {id}", id=id_)
    if study["superseded_by"] is not None:
        return f"study {id_} was amended; use " + Message.remedy("study", short(study["superseded_by"]))
    if org not in study["analysts"]:
        return f"{org} is not an analyst of study {id_}; an amendment can add it to `analysts`"
    if study["state"] == "proposed":
        return Message.error(
            "study-not-approved",
            "study {study} is waiting for {awaited} to run: {approve} {study}",
            approve=Message.command("study approve" if org in study["awaited"] else "study approve elsewhere"),
            study=id_,
            awaited=some_of(study["awaited"]),
        )
    if study["state"] == "expired":
        return Message.error("study-expired", "study {study} has expired; {amend}", study=id_, amend=amend)
    if study["state"] != "active":
        return Message.error(
            "study-ended", "study {study} has ended ({reason}); {amend}", study=id_, reason=study["reason"], amend=amend
        )
    if study["used"] >= study["quota"]:
        return Message.error(
            "quota-used",
            "study {study} has used its quota of {quota} queries; {amend}",
            study=id_,
            quota=study["quota"],
            amend=amend,
        )
    return ""


def study_to_query(studies: Sequence[StudySummary], org: str) -> str:
    """The id of the only study that this member can query."""
    usable = [study for study in studies if not why_unusable(study, org)]
    if not usable and (latest := latest_versions(studies, org)):
        raise InvalidArgument(why_unusable(latest[0], org))
    return _only(usable, Message.of("with {--study}"), "; to query a file, add --data FILE")


def current_study(studies: Sequence[StudySummary], org: str) -> str:
    """The id of the latest version of this member's only study."""
    return _only(latest_versions(studies, org), "by its id", "")


async def first_version(study: StudySummary, get: Callable[[str], Awaitable[StudySummary]]) -> str:
    """The id of the study from which this one descends by amendments, or else its own."""
    while study["amends"] is not None:
        study = await get(study["amends"])
    return study["id"]


async def newest_version(
    study: StudySummary, listed: Sequence[StudySummary], org: str, get: Callable[[str], Awaitable[StudySummary]]
) -> StudySummary:
    """The latest version of a study, given any of them. It may still await approvals."""
    origin = await first_version(study, get)
    for other in latest_versions(listed, org):
        if await first_version(other, get) == origin:
            return other
    while study["superseded_by"] is not None:
        study = await get(study["superseded_by"])
    return study


async def latest_amendment(
    study: Study, listed: Sequence[StudySummary], org: str, get: Callable[[str], Awaitable[Study]]
) -> Study:
    """The `newest_version` if it descends from this one, and otherwise the study itself."""
    newest = version = await get((await newest_version(study, listed, org, get))["id"])
    while version["id"] != study["id"]:
        if version["amends"] is None:
            return study
        version = await get(version["amends"])
    return newest


async def naming_study(session: Session, message: str, study: str) -> str:
    """Add the study's id to the amendments that a message suggests, if this member has several studies."""
    named = _with_id(message, short(study))
    if named == message:
        return message
    studies = await session.client.query(topics.STUDIES)
    return named if len(latest_versions(studies, session.settings.org)) > 1 else message


def _with_id(text: str, id_: str) -> str:
    if not isinstance(text, Message):
        return text
    if (text.kind, text.name) == ("command", "study amend"):
        return text + f" {id_}"
    if any(isinstance(part, Message) and part.kind == "field" and part.name in ("id", "study") for part in text.parts):
        return text  # A template that knows its study writes the id itself.
    return Message(*(_with_id(part, id_) for part in text.parts), kind=text.kind, name=text.name)


def _only(studies: Sequence[StudySummary], how: str, advice: str) -> str:
    if not studies:
        raise InvalidArgument(
            Message.error(
                "no-study", "this member is in no study: draft one with `{lepton study new}`{advice}", advice=advice
            )
        )
    if len(studies) > 1:
        names = ", ".join(f"{short(study['id'])} ({study['name']})" for study in studies[:10])
        raise InvalidArgument(
            Message.error(
                "several-studies", "there are several studies; choose one {how}: {studies}", how=how, studies=names
            )
        )
    return studies[0]["id"]
