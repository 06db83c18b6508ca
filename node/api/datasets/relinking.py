"""The steps of a rebuild that need another member: repeating a linkage, and fetching its new version.

They keep no state. A command that was interrupted finds its linkage on the ledger, and its download in the daemon.
"""

import asyncio
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from node.analytics.linkage.messages import KEY_COLUMN
from node.api.datasets.versions import read_derivations
from node.api.errors import InvalidArgument
from node.api.linkage.options import Choices, reviewed_options
from node.api.linkage.text import result_sentences
from node.api.reviews.linkage import linkage_question
from node.api.session import Session, accepted, run_in_thread, warn_if_slow
from node.api.sharing import Sharing
from node.app.consent.datasets.linked_data import last_linkage
from node.app.consent.datasets.outdated import Derivations
from node.app.consent.entries.linkages import name_of
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.vaults import latest_record
from node.app.text.words import word
from node.base.messages import Message
from node.base.types import data_owner
from node.core.permits import Permit
from node.core.permits.lineage import Derivation
from node.edge.rpc import DaemonRefused, topics
from node.edge.rpc.linkage_shapes import Linkage, LinkageProposal
from node.ledger.contracts.linkages import Terms

PATIENCE_S: Final = 60.0
"""How long to wait for a step that another member has not begun. An approval in advance usually takes seconds."""
POLL_S: Final = 0.25
_ENDED: Final = ("done", "refused", "stopped")
_RESUME: Final = Message.of("To resume, run: {lepton data rebuild} --relink")


async def pending_linkages(session: Session) -> dict[str, str]:
    """The ids of this member's unfinished proposals, by the data set to which each will add a version."""
    org = session.settings.org
    earlier = await run_in_thread(lambda: _last_proposals(session))
    pending = {}
    for entry in await session.client.query(topics.LINKAGES):
        if entry["proposer"] != org or entry["state"] in _ENDED:
            continue
        permit = (await session.client.query(topics.LINKAGE, linkage=entry["id"]))["permit"]
        for data, proposal in earlier.items():
            if permit is not None:
                is_repeat = data == session.full_name(permit["name"])
            else:
                # Until a second approver has confirmed it, only its terms show what it is for.
                is_repeat = org in entry["waiting_for"] and proposal.items() <= entry.items()
            if is_repeat:
                pending[data] = entry["id"]
    return pending


async def start_linkage(session: Session, data: str) -> str:
    """Propose a data set's last linkage again, after confirmation. Returns its id."""
    derivations = await run_in_thread(lambda: read_derivations(session))
    name = data.partition("/")[2]
    earlier = await run_in_thread(lambda: last_linkage(derivations.folder, derivations.org, name))
    permit = await run_in_thread(lambda: _last_permit(derivations, data))
    if earlier is None or permit is None:
        raise InvalidArgument(
            Message.of("the journal lacks its linkage. Run: {lepton linkage propose} ... --name {name}", name=name)
        )
    terms, approved = earlier
    if terms.proposer != derivations.org:
        raise InvalidArgument(
            Message.of("{org} proposed its linkage, so ask that member to repeat it", org=terms.proposer)
        )
    source = approved.source
    proposal = _proposal_of(terms)
    choices = Choices(source.data, source.columns, permit.quota, approved.columns, name, source.read_as)
    options, review = await reviewed_options(session, proposal, None, choices)
    session.confirm(linkage_question(derivations.org, proposal, None, options, review))
    # Another command may have proposed it during the review.
    if pending := (await pending_linkages(session)).get(data):
        return pending
    outcome = accepted(await warn_if_slow(session.client.propose_linkage(proposal, options), session.say))
    session.say(
        Message.of(
            "proposed linkage {id} to {org}, for a new version of {name}",
            id=outcome.id[:8],
            org=terms.partner,
            name=name,
        )
    )
    return outcome.id


async def finish_linkage(session: Session, id_: str) -> None:
    """Wait until a linkage has stored its data set. Raises `InvalidArgument`, which says what it waits for."""
    linkage = await session.client.query(topics.LINKAGE, linkage=id_)
    if linkage["state"] == "proposed":
        session.say(_why_unfinished(linkage))
    deadline_s = time.monotonic() + PATIENCE_S
    while linkage["state"] != "done":
        if linkage["state"] == "running":
            deadline_s = time.monotonic() + PATIENCE_S
        elif linkage["state"] not in ("proposed", "waiting") or time.monotonic() > deadline_s:
            raise InvalidArgument(_why_unfinished(linkage) + "\n" + _RESUME)
        await asyncio.sleep(POLL_S)
        linkage = await session.client.query(topics.LINKAGE, linkage=id_)
    if linkage["result"] is not None and linkage["result"]["data_set"] is None:
        raise InvalidArgument(Message.of("linkage {id} left no rows, so it added no version", id=id_[:8]))
    session.say(Message(" ").join(result_sentences(linkage)))


async def await_partner(session: Session, join: Derivation, copy: str) -> None:
    """Wait until the owner of a join's fetched source has registered its side of the other source's last match.

    Each member stores its result on its own, so this one may have finished first. An opt-out can also add a version
    meanwhile. That has the earlier keys, so the join refuses it.
    """
    derivations = await run_in_thread(lambda: read_derivations(session))
    proposed_ms = []
    for permit in await run_in_thread(lambda: list(_paired_linkages(derivations, join, copy))):
        # The ledger may no longer show it, as after a refounding.
        with suppress(DaemonRefused):
            proposed_ms.append((await session.client.query(topics.LINKAGE, linkage=permit.name.id))["proposed_ms"])
    deadline_s = time.monotonic() + PATIENCE_S
    while await _last_registered_ms(session, copy) < min(proposed_ms, default=0):
        if time.monotonic() > deadline_s:
            raise InvalidArgument(
                Message.of("{org} has not registered the new version of {data} yet.\n", org=data_owner(copy), data=copy)
                + _RESUME
            )
        await asyncio.sleep(POLL_S)


async def fetch_latest(session: Session, copy: str) -> None:
    """Fetch the latest version that a grant covers, unless the vault has it. Raises `InvalidArgument`."""
    sharing = Sharing(session)
    started = await sharing.fetch(copy)
    if started["state"] != "here":
        session.say(Message.of("fetching version {number} of {data}", number=started["version"], data=copy))
    deadline_s = time.monotonic() + PATIENCE_S
    done = started["done"]
    async for download in sharing.until_here(started):
        if download["state"] == "stopped":
            raise InvalidArgument(
                Message.of(
                    "cannot fetch version {number} of {data}: {reason}",
                    number=download["version"],
                    data=copy,
                    reason=download["why"],
                )
            )
        if download["done"] != done:
            done = download["done"]
            deadline_s = time.monotonic() + PATIENCE_S
        if download["state"] != "here" and time.monotonic() > deadline_s:
            raise InvalidArgument(
                Message.of("the download of {data} waits for {org}.\n", data=copy, org=data_owner(copy)) + _RESUME
            )


async def _last_registered_ms(session: Session, data: str) -> int:
    return max(int(version["registered_ms"]) for version in (await session.data_set(data))["history"])


def _why_unfinished(linkage: Linkage) -> str:
    id_ = linkage["id"][:8]
    if linkage["state"] == "proposed":
        return Message.of(
            "linkage {id} waits for the approval of {orgs}.", id=id_, orgs=" and ".join(linkage["waiting_for"])
        )
    return Message.of(
        "linkage {id} has no result ({state}). {reason}", id=id_, state=word(linkage["state"]), reason=linkage["reason"]
    )


def _last_proposals(session: Session) -> dict[str, LinkageProposal]:
    """The terms of the last linkage of each match and deduplication."""
    derivations = read_derivations(session)
    proposals = {}
    for data in derivations.lineage.derived():
        if earlier := last_linkage(derivations.folder, derivations.org, data.partition("/")[2]):
            terms, _ = earlier
            proposals[data] = _proposal_of(terms)
    return proposals


def _proposal_of(terms: Terms) -> LinkageProposal:
    return {
        "partner": terms.partner,
        "purpose": terms.purpose.name.lower(),
        "fields": [{"label": field.label, "kind": field.kind.name.lower()} for field in terms.fields],
        "description": terms.description,
    }


def _last_permit(derivations: Derivations, data: str) -> Permit | None:
    """That of the linkage which made the latest version, if one did."""
    step = derivations.step(data)
    if step is None or (id_ := step.sources[0].linkage) is None:
        return None
    return journal_of(derivations.folder).read().last(name_of(id_))


def _paired_linkages(derivations: Derivations, join: Derivation, copy: str) -> Iterator[Permit]:
    """The last linkages with the owner of a fetched match, among the other ancestors of its join."""
    held = latest_record(derivations.folder, derivations.org, copy)
    if held is None or all(column.name != KEY_COLUMN for column in held.columns):
        return
    for data in {ancestor.data for ancestor in join.ancestors}:
        permit = _last_permit(derivations, data)
        if permit is not None and permit.orgs == (held.owner,):
            yield permit
