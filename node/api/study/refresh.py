"""Refreshes a study: proposes it again for the owners' latest data, and waits for the daemons that follow it."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from typing import Final

from node.api.arguments import parse_digest
from node.api.datasets.versions import read_derivations
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.shapes import Study, StudySite, StudySummary
from node.api.study.choice import newest_version, short
from node.app.text.data_versions import version_text
from node.app.text.member_lists import offline_members, some_of
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message
from node.edge.rpc import Outcome, topics
from node.ledger.contracts import studies

POLL_S: Final = 0.25
NOTICE_AFTER_S: Final = 5.0
TIMEOUT_S: Final = 600.0


async def refresh(session: Session, study: Study, timeout_s: float) -> Outcome:
    """See `Studies.refresh`."""
    if not timeout_s >= 0:
        raise InvalidArgument(f"cannot wait for {timeout_s} seconds; give 0 or more")
    current = await _version_to_refresh(session, study)
    id_ = parse_digest(current["id"], "study")
    warnings = await run_in_thread(lambda: _outdated_joins(session, current))
    require_accepted(warnings)
    for warning in warnings:
        session.say(warning)
    if needs_refresh(current):
        await _require_members(session, current)
        outcome = await session.submit(studies.CONTRACT, "refresh", studies.Refresh(id_))
    else:
        outcome = Outcome(id_, True, 0, True, "", "")
        if current["state"] == "active":
            return replace(outcome, notes=(_nothing_newer(current),))
    refreshed, offline = await _wait(session, outcome.id, timeout_s)
    return replace(outcome, notes=tuple(_waiting_notes(refreshed, offline)))


def site_version(site: StudySite) -> str:
    """Such as `version 3 of 2027-03-01`; empty for a file."""
    number = site["version"]
    return "" if number is None else version_text(number, site["version_ms"])


def version_rows(study: StudySummary) -> list[tuple[str, ...]]:
    """Each approved site with its data set, its version, and a newer version that the study doesn't use."""
    rows: list[tuple[str, ...]] = []
    for org, site in study["sites"].items():
        newer = f" (version {site['latest_version']} is newer)" if is_behind(site) else ""
        rows.append((org, ", ".join(site["data_sets"]) or "unregistered data", site_version(site) + newer))
    return rows


async def _version_to_refresh(session: Session, study: StudySummary) -> StudySummary:
    """The version in effect, or else its newest refresh that still waits. A refresh must not overtake an amendment."""
    listed = await session.client.query(topics.STUDIES)
    study = await newest_version(study, listed, session.settings.org, partial(_read, session))
    if study["state"] not in ("active", "proposed"):
        raise InvalidArgument(
            Message.error(
                "refresh-of-ended",
                "study {study} is {state}, so it cannot be refreshed; to continue, run: {lepton study amend} {study}",
                study=short(study["id"]),
                state=study["state"],
            )
        )
    if study["state"] == "proposed" and not study["is_refresh"]:
        raise InvalidArgument(
            Message.error(
                "refresh-of-proposed",
                "cannot refresh while version {study} waits for {awaited}. They must first approve or refuse it, or "
                "its proposer withdraw it",
                study=short(study["id"]),
                awaited=some_of(study["awaited"]),
            )
        )
    return study


async def _require_members(session: Session, study: StudySummary) -> None:
    """A refresh repeats the terms, so the ledger refuses it once an owner or analyst has left the network."""
    members = await session.require_members(())
    if former := sorted({*study["owners"], *study["analysts"]} - set(members)):
        raise InvalidArgument(
            Message.error(
                "refresh-with-former-members",
                "study {study} cannot be refreshed, because it names former members of the network: {members}. To "
                "continue without them, run: {lepton study amend} {study}",
                study=short(study["id"]),
                members=some_of(former),
            )
        )


def _outdated_joins(session: Session, study: StudySummary) -> list[str]:
    """Only an owner knows that its data set is a join. The ledger has these names, so an analyst may see them."""
    derivations = read_derivations(session)
    used = (data for site in study["sites"].values() for data in site["data_sets"])
    return [derivations.warning(data) for data in dict.fromkeys(used) if derivations.is_outdated(data)]


def needs_refresh(study: StudySummary) -> bool:
    """Whether an owner has newer data. One that approved a refresh with an older version has decided against it."""
    since_ms = study["proposed_ms"] if study["is_refresh"] else 0
    return any(is_behind(site) and (site["latest_version_ms"] or 0) >= since_ms for site in study["sites"].values())


def is_behind(site: StudySite) -> bool:
    """Whether the site has registered a newer version than the study uses."""
    return (site.get("latest_version") or 0) > (site.get("version") or 0)


def _nothing_newer(study: StudySummary) -> str:
    return Message.note(
        "nothing-to-refresh",
        "No owner has registered a new version of its data set, so nothing was proposed. To approve other data or "
        "to renew the quota, run: {lepton study amend} {study}",
        study=short(study["id"]),
    )


async def _wait(session: Session, id_: str, timeout_s: float) -> tuple[StudySummary, set[str]]:
    """Wait until each connected owner's daemon has approved or deferred. Also returns the offline members."""
    clock = asyncio.get_running_loop().time
    start, announced = clock(), ""
    while True:
        study = await _read(session, id_)
        offline = offline_members(await session.client.status())
        checking = [org for org in study["awaited"] if org not in study["deferred"] and org not in offline]
        if not checking or clock() - start >= timeout_s:
            return study, offline
        notice = f"Waiting for the daemons of {some_of(checking)}"
        if clock() - start >= NOTICE_AFTER_S and notice != announced:
            session.say(notice)
            announced = notice
        await asyncio.sleep(POLL_S)


def _waiting_notes(study: StudySummary, offline: set[str]) -> Iterator[str]:
    if study["deferred"]:
        yield Message.note(
            "refresh-needs-approval",
            "The refresh needs an approver at {members}. Each can use the dashboard, or run: "
            "{lepton study approve elsewhere} {study}",
            study=short(study["id"]),
            members=", ".join(study["deferred"]),
        )
    silent = [org for org in study["awaited"] if org not in study["deferred"]]
    if absent := [org for org in silent if org in offline]:
        yield f"This member has no connection to {', '.join(absent)}. A daemon that follows approves once it is back."
    if checking := [org for org in silent if org not in offline]:
        yield f"These members' daemons have not answered yet: {', '.join(checking)}"


async def _read(session: Session, id_: str) -> Study:
    return await session.client.query(topics.STUDY, study=id_, count=0)
