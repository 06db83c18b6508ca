"""The dashboard's own question before an action that is public, shares rows or destroys something.

Every form in the table of operations gets one, unless it is listed in `ASKED_ELSEWHERE` or `HARMLESS`. So a new form is
safe by default, and only needs its sentence in `WORDS`. The question names the object in the form's first required
field, and states what the ledger says about it now. If that changes before the user answers, the digest differs, and
the user is asked again. Programs that use the HTTP API are never asked these questions.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from starlette.requests import Request

from node.api import InvalidArgument, Member, Question
from node.api.oversight.permit_titles import described_title
from node.api.oversight.stopping import uses_to_stop
from node.api.sharing import newest
from node.api.study.refresh import is_behind
from node.api.study.text import WITHOUT_ALLOWED
from node.app.authoring.files.studyfile import read_study_file
from node.app.consent.lifecycle.overview import label_of
from node.app.folder.settings import Folder
from node.app.operations.statistics import AMENDED_IN_FORM
from node.app.operations.table import OPERATIONS
from node.app.text.motions import motion_key, motion_text
from node.app.text.query_text import query_text
from node.app.text.words import word
from node.base.config_files import parse_toml, read_config
from node.base.errors import EXPLAINED
from node.base.messages import Message
from node.base.threads import run_in_thread
from node.base.types import is_org_id
from node.core.permits import Kind
from node.edge.storage import read_card
from node.engine.tasks.store import TaskStore
from node.web.fields import LABELS
from node.web.jobs import stop_effect

ASKED_ELSEWHERE: Final = frozenset(
    (
        *("agreements.draft", "agreements.sign", "approvals.confirm", "contracts.deploy", "contracts.upgrade"),
        *("data.add", "data.erase", "data.exclude", "data.rebuild", "data.remove", "data.resume"),
        *("data.drop_columns", "data.join", "privacy.set_budget"),
        *("jobs.abandon", "jobs.approve", "linkages.approve", "linkages.propose", "member.purge", "permits.confirm"),
        *("requests.ask", "requests.grant", "requests.refuse", "sharing.authorize", "sharing.fetch"),
        *("programs.allow_task", "resources.offer_machine", "resources.withdraw"),
        *("stats.approve", "studies.allow_without", "studies.approve"),
        # The draft's review is its question, and the handler refuses a draft that differs from it.
        "jobs.propose_draft",
        # Their handlers ask, once they have built the query or the study.
        *("stats.ask", "stats.repeat", "studies.propose_draft"),
    )
)
"""Their client method asks before it acts, except for the fetches of `_fetch_question`."""
HARMLESS: Final = frozenset(
    ("agreements.check_document", "jobs.new", "models.predict_here", "models.restore", "network.invite", "studies.new")
)
"""These publish, share and destroy nothing."""

_PUBLIC: Final = "All members will see this, and the ledger keeps it permanently."
_ENDS_JOB: Final = "This ends the job for all members."
_ONCE_APPROVED: Final = "It replaces the study once all data owners have approved it."
_NOT_RECALLED: Final = "Data that was already fetched cannot be recalled."
_ENDS_ALL_ACCESS: Final = (
    "That member also loses its other grants for the data set, its copies and the data sets derived from it.",
    "This also bars that member from automatic grants of the data set.",
)
_VOTED_OUT: Final = (
    "Once enough members have voted, that member can neither vote nor connect until a motion admits it again. "
    "Studies of its data need an amendment to go on. It keeps the data, models and results that it has."
)
_AGREEMENTS_STAY: Final = "Agreements stay in force, and you can permit new uses."
_ANY_WORK: Final = "The program may then run here in any job or task, without another review."
WORDS: Final[Mapping[str, tuple[str, ...]]] = {
    "agreements.withdraw": ("End the agreement “{name}” for all parties?", _NOT_RECALLED, _PUBLIC),
    "approvals.discard": ("Discard the first approval of {name}?",),
    "jobs.continue_from": ("Propose to continue the job “{name}”?", _PUBLIC),
    "jobs.evaluate": ("Propose to evaluate the model of “{name}”?", "The participants receive the model.", _PUBLIC),
    "jobs.leave": ("Leave the job “{name}”?", _PUBLIC),
    "jobs.propose": ("Propose the job “{name}”?", _PUBLIC),
    "jobs.propose_again": ("Propose the job “{name}” again?", _PUBLIC),
    "jobs.refuse": ("Refuse the job “{name}”?", _ENDS_JOB, _PUBLIC),
    "jobs.start": ("Start the job “{name}” without the members that have not approved it?", _PUBLIC),
    "jobs.stop": ("Stop the job “{name}”?", _PUBLIC),
    "jobs.withdraw": ("Withdraw the proposal of the job “{name}”?", _ENDS_JOB, _PUBLIC),
    "linkages.refuse": ("Refuse the linkage of {name}?", _PUBLIC),
    "linkages.stop": ("Stop the linkage of {name}?", _PUBLIC),
    "network.admit": ("Vote to admit {name}?", _PUBLIC),
    "network.remove": ("Vote to remove {name} from the network?", _VOTED_OUT, _PUBLIC),
    "network.support": ("Vote in favour of the motion “{name}”?", _PUBLIC),
    "network.suspend": ("Vote to suspend {name}?", _VOTED_OUT, _PUBLIC),
    "network.withdraw": ("Withdraw your vote for the motion “{name}”?", _PUBLIC),
    "permits.accept": ("Let the job “{name}” go on despite the findings on your data?",),
    "permits.stop": ("Stop the permit “{name}”?", "It ends at once. All members can see that."),
    "permits.stop_data": ("Stop all use of the data set {name}?", _AGREEMENTS_STAY, _NOT_RECALLED, _PUBLIC),
    "programs.allow": ("Allow the program of the job “{name}”?", _ANY_WORK),
    "requests.cancel": ("Withdraw the request of {name}?", "If it was granted, the grant ends too.", _PUBLIC),
    "requests.revoke": ("Revoke the grant to {name}?", *_ENDS_ALL_ACCESS, _NOT_RECALLED, _PUBLIC),
    "resources.lease": ("Lease these resources for {name}?", _PUBLIC),
    "resources.release": ("End the lease of {name}?", _PUBLIC),
    "sharing.unauthorize": ("End this member's access to {name}?", *_ENDS_ALL_ACCESS, _NOT_RECALLED, _PUBLIC),
    "stats.cancel": ("Cancel the query “{name}”?", "It still counts against the quota.", _PUBLIC),
    "stats.refuse": ("Refuse the query “{name}”?", _PUBLIC),
    "studies.amend": (
        "Propose an amendment to the study “{name}”?",
        _ONCE_APPROVED,
        _PUBLIC,
    ),
    "studies.propose": (
        "Propose the study “{name}”?",
        "The study includes its columns' levels, ranges and missing codes, which a draft takes from your rows.",
        _PUBLIC,
    ),
    "studies.refresh": ("Move the study “{name}” to the latest version of each data set?", _ONCE_APPROVED, _PUBLIC),
    "studies.refuse": ("Refuse the study “{name}”?", _PUBLIC),
    "studies.withdraw": ("Withdraw from the study “{name}”?", _PUBLIC),
    "tasks.approve": ("Approve the task “{name}”?", _ANY_WORK),
    "tasks.refuse": ("Refuse the task “{name}”?",),
    "tasks.retry": ("Run the failed and missing items of the task “{name}” again?", _PUBLIC),
    "tasks.review": (
        "Release the results of the task “{name}”?",
        "They can contain your rows, and cannot be recalled.",
    ),
    "tasks.stop": ("Stop the task “{name}”?", _PUBLIC),
}
"""Each action's question, followed by its effects."""
WITHHOLD: Final = ("Withhold the results of the task “{name}”?",)
IRREVERSIBLE: Final = (
    "An upgrade cannot be undone. Once the motion passes, a member whose Lepton doesn't support that protocol version "
    "stops until it installs a newer one."
)
_MOTION_EFFECTS: Final[Mapping[str, tuple[str, ...]]] = {
    "remove": (_VOTED_OUT,),
    "suspend": (_VOTED_OUT,),
    "upgrade": (IRREVERSIBLE,),
}
FETCH_NEWER: Final = ("Fetch the latest version of {name} that your grant covers?", _PUBLIC)
FETCH_SOURCES: Final = ("Fetch the latest versions of the sources of {name}, and rebuild it?", _PUBLIC)
UNWORDED: Final = ("Go on with this action on {name}?",)
REPEATED: Final = (
    *("to", "code", "rounds", "participants", "without"),
    *("length", "cpu", "gpu", "memory", "storage", "bandwidth", "why"),
    *AMENDED_IN_FORM,
)
"""The entries that a question repeats."""
OPTIONS: Final = {
    "with_derived": "This also stops the same members' use of derived data sets, such as joins.",
    "allow_without_me": WITHOUT_ALLOWED,
}
"""The effects of checkboxes."""

_Subject = tuple[str, Mapping[str, str]]
"""An object's name, and those facts about it, by label, on which the action's meaning depends."""


@dataclass(frozen=True, slots=True)
class Confirmation(Question):
    """A question of the dashboard itself. Its `rows` describe the object, and are not what gets published.

    Pass it to `Session.ask`. It has no parties, so `Session.confirm` would say that no other member takes part.
    """


async def confirmation(request: Request, action: str, arguments: Mapping[str, Any]) -> Confirmation | None:
    """The question to ask before the client's method is called. Raises `ExplainedError` if the object is unknown."""
    member = request.app.state.member
    if action in ASKED_ELSEWHERE:
        return await _fetch_question(member, action, arguments)
    if action in HARMLESS:
        return None
    if action == "network.admit" and "code" not in arguments:
        return None  # The client asks, to show the card's code.
    sentences = WORDS.get(action, UNWORDED)
    if action == "tasks.review" and not arguments["release"]:
        sentences = WITHHOLD
    name, facts = await _subject(member, action, arguments)
    entries = {LABELS[field]: _listed(arguments[field]) for field in REPEATED if arguments.get(field)}
    words, *effects = sentences
    sentences = (words, *await _current_effects(request, action, arguments), *effects)
    sentences += tuple(effect for field, effect in OPTIONS.items() if arguments.get(field))
    return _question(sentences, name, rows=(*facts.items(), *entries.items()))


async def _current_effects(request: Request, action: str, arguments: Mapping[str, Any]) -> tuple[str, ...]:
    """The effects that depend on the object, which may have changed since its page was drawn."""
    member = request.app.state.member
    if action == "jobs.stop":
        return (stop_effect(await member.jobs.get(arguments["job"])),)
    if action == "permits.stop" and await _is_active_grant(member, arguments["permit"]):
        return _ENDS_ALL_ACCESS
    if action == "permits.stop_data":
        return await _ended_uses(member, arguments["name"])
    if action == "network.support":
        motion = await member.network.motion(arguments["motion"])
        return _MOTION_EFFECTS.get(motion["kind"], ())
    if action == "tasks.review":
        # Any open page lists a new result, so the client cannot tell whether this user has read it.
        held = await run_in_thread(TaskStore(Folder(request.app.state.folder).tasks).waiting)
        count = sum(each.task.hex().startswith(arguments["task"]) for each in held)
        return (Message.of("Results that wait for review now: {count}.", count=count),)
    return ()


async def _is_active_grant(member: Member, id_: str) -> bool:
    try:
        permits = await member.permits.list()
    except EXPLAINED:
        return False  # A stop must also work if the permits cannot be listed.
    return any(one["id"].startswith(id_) and (one["kind"], one["state"]) == ("grant", "active") for one in permits)


async def _ended_uses(member: Member, data: str) -> tuple[str, ...]:
    """Name each permit, because those of copies and derived data sets are not obvious."""
    try:
        permits = await uses_to_stop(member._session, data)
    except EXPLAINED:
        return ()  # The stop itself reports what is wrong.
    effects = []
    for permit in permits:
        effects.append(
            Message.of(
                "This ends {permit} ({title}) on {data}.",
                permit=label_of(permit.name),
                title=described_title(permit.title, permit.name.kind.name.lower()),
                data=", ".join(permit.data) or Message.of("a copy"),
            )
        )
    if any(permit.name.kind is Kind.STUDY for permit in permits):
        effects.append(Message.of("A study that you withdraw from ends for all members."))
    return tuple(effects)


def _question(sentences: Sequence[str], name: str, rows: tuple[tuple[str, str], ...] = ()) -> Confirmation:
    words, *effects = sentences
    return Confirmation(rows=rows, words=Message.of(words, name=name), notes=tuple(map(word, effects)))


async def _fetch_question(member: Member, action: str, arguments: Mapping[str, Any]) -> Confirmation | None:
    """The client updates a fetched data set without asking, although the ledger records each fetch."""
    if action == "data.rebuild" and arguments.get("relink"):
        return _question(FETCH_SOURCES, _listed(arguments.get("names") or Message.of("each outdated data set")))
    if action != "sharing.fetch" or arguments.get("version"):
        return None
    data = arguments["data"]
    fetched = newest(await member.sharing.arrivals(), data, 0)
    if fetched is None or fetched["why"]:
        return None  # The client asks.
    latest = (await member.data.get(data))["version"]
    if fetched["version"] == latest:
        return None
    return _question(FETCH_NEWER, data, rows=(("Latest version", str(latest)),))


async def _subject(member: Member, action: str, arguments: Mapping[str, Any]) -> _Subject:
    field = next(iter(OPERATIONS[action].form_fields().required), "")
    describe = _SUBJECTS_OF_ACTIONS.get(action) or SUBJECTS.get(field)
    if describe is None:
        return (await member.status())["org"], {}
    return await describe(member, str(arguments[field]))


def _listed(value: object) -> str:
    return ", ".join(value) if isinstance(value, list) else str(value)


def _identity(record: Mapping[str, Any]) -> dict[str, str]:
    """Names need not be unique."""
    return {"Id": record["id"][:8], "State": word(record["state"])}


async def _as_given(member: Member, name: str) -> _Subject:
    return name, {}


async def _job(member: Member, model: str) -> _Subject:
    job = await member.jobs.get(model.partition("/")[0])
    facts = {**_identity(job), "Proposed by": job["proposer"]}
    if job["state"] == "proposed":
        facts["Approved by"] = ", ".join(job["approved"])
    return job["name"], facts


async def _study(member: Member, id_: str) -> _Subject:
    study = await member.studies.get(id_)
    return study["name"], {**_identity(study), "Proposed by": study["proposer"]}


async def _refreshed_study(member: Member, id_: str) -> _Subject:
    study = await member.studies.get(id_)
    newer = [
        Message.of("{org}: version {old} to {new}", org=org, old=site["version"], new=site["latest_version"])
        for org, site in study["sites"].items()
        if is_behind(site)
    ]
    return study["name"], {**_identity(study), "Data": Message("; ").join(newer)}


async def _query(member: Member, id_: str) -> _Subject:
    query = await member.stats.get(id_)
    return query_text(query["query"], with_cost=False), _identity(query)


async def _task(member: Member, id_: str) -> _Subject:
    task = await member.tasks.get(id_)
    return task["name"], {"Id": task["id"][:8], "Member": task["owner"]}


async def _submission(member: Member, id_: str) -> _Subject:
    for one in await member.tasks.submissions():
        if one["id"].startswith(id_):
            return one["name"], {"Id": one["id"][:8], "Data whose rows it reads": ", ".join(one["own_data"])}
    return id_[:8], {}


async def _lease(member: Member, id_: str) -> _Subject:
    lending = await member.resources.get()
    for lease in (*lending["leases"], *lending["waiting"]):
        if lease["id"].startswith(id_):
            return lease["holder"], {"Id": lease["id"][:8], "Provider": lease["provider"] or ""}
    return id_[:8], {}


async def _linkage(member: Member, id_: str) -> _Subject:
    linkage = await member.linkages.get(id_)
    return Message.of("{one} and {other}", one=linkage["proposer"], other=linkage["partner"]), _identity(linkage)


async def _agreement(member: Member, id_: str) -> _Subject:
    agreement = await member.agreements.get(id_)
    return agreement["title"], {**_identity(agreement), "Parties": ", ".join(agreement["parties"])}


async def _request(member: Member, id_: str) -> _Subject:
    request = await member.requests.get(id_)
    name = Message.of("{member} for {data}", member=request["requester"], data=request["data"])
    return name, {"Id": request["id"][:8], "State": word(request["status"])}


async def _permit(member: Member, id_: str) -> _Subject:
    # A stop must also work if the permits cannot be listed.
    with suppress(*EXPLAINED):
        for permit in await member.permits.list(all=True):
            if permit["id"].startswith(id_):
                parties = {"Data": ", ".join(permit["data"]), "Recipients": ", ".join(permit["recipients"])}
                title = described_title(permit["title"], permit["kind"])
                return title, {"Permit": word(permit["kind"]), **_identity(permit), **parties}
    return id_[:8], {}


async def _approval(member: Member, id_: str) -> _Subject:
    for first in await member.approvals.list():
        if first["id"].startswith(id_):
            return first["what"], {"Approved by": first["first"]}
    raise InvalidArgument("This no longer waits for a second approver.")


async def _motion(member: Member, id_: str) -> _Subject:
    motion = await member.network.motion(id_)
    return motion_text(motion), {"Key": motion_key(motion) or "", "Verification code": motion["code"] or ""}


async def _card(member: Member, card: str) -> _Subject:
    if is_org_id(card):
        return card, {}
    return (await run_in_thread(lambda: read_card(Path(card)))).body.org, {}


async def _file(member: Member, path: str) -> _Subject:
    """A job file. The client's method reports what is wrong with it."""
    file = Path(path)
    name = file.name
    with suppress(ValueError, *EXPLAINED):
        content = await run_in_thread(lambda: read_config(file))
        name = str(parse_toml(content.decode("utf-8-sig")).get("name", name))
    return name, {"File": file.name}


async def _study_file(member: Member, path: str) -> _Subject:
    """No other page shows the terms before they are published. Raises `StudyFileError`."""
    study = await run_in_thread(lambda: read_study_file(Path(path)))
    return study.name, {
        "File": Path(path).name,
        "Purpose": study.purpose,
        "Data owners": ", ".join(study.owners) or word("all members"),
        "Analysts": ", ".join(study.analysts) or (await member.status())["org"],
        "Columns": ", ".join(study.plan.columns),
        "Subgroups": " | ".join("; ".join(cohort.where) for cohort in study.plan.cohorts.values() if cohort.where),
        "Disclosure rules": word(study.plan.disclosure),
        "Privacy budget": "" if study.plan.epsilon is None else f"ε = {study.plan.epsilon:g}",
        "Quota": str(study.quota),
        "Expires": study.expires.isoformat(),
    }


SUBJECTS: Final[Mapping[str, Callable[[Member, str], Awaitable[_Subject]]]] = {
    **dict.fromkeys(("name", "org"), _as_given),
    **dict.fromkeys(("job", "model", "which"), _job),
    "agreement": _agreement,
    "approval": _approval,
    "card": _card,
    "file": _file,
    "lease": _lease,
    "linkage": _linkage,
    "motion": _motion,
    "permit": _permit,
    "query": _query,
    "request": _request,
    "study": _study,
    "submission": _submission,
    "task": _task,
}
"""Describes an action's object, by the name of its field. Without such a field, the object is this member."""
_SUBJECTS_OF_ACTIONS: Final[Mapping[str, Callable[[Member, str], Awaitable[_Subject]]]] = {
    "permits.accept": _job,  # A held job's permit has the job's id.
    "studies.propose": _study_file,
    "studies.refresh": _refreshed_study,
}
"""For actions whose field's name doesn't say what their object is."""
