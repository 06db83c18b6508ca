"""Data sharing between members: authorizations, downloads and encrypted replicas."""

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from node.api.arguments import parse_digest, parse_org
from node.api.errors import InvalidArgument
from node.api.oversight.stopping import end_access, former_holder_notes
from node.api.privacy import note_withheld_key
from node.api.requests import BARS_AUTOMATIC
from node.api.session import Question, Session, run_in_thread
from node.api.shapes import Arrival
from node.app.folder.commitments import SALT_BYTES, commit_file, keep
from node.app.folder.settings import Folder
from node.base.findings.acceptance import accepting
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.edge.rpc import Outcome, topics
from node.ledger.contracts.replicas import Release, Replicate
from node.ledger.contracts.sharing import Authorize, ShareData, Unauthorize

POLL_S = 0.2


class Sharing:
    """Data sharing. Use `name` for this member's data sets and `owner/name` for others. Version 0 is the latest.

    Example::

        download = await member.sharing.fetch("north/visits")
        async for progress in member.sharing.until_here(download):
            print(progress["done"], "of", progress["chunks"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def authorize(
        self, name: str, to: str, *, outside_agreement: bool = False, accept: Sequence[str] = ()
    ) -> Outcome:
        """Let the organisation `to` fetch one of this member's data sets for any use, without a request.

        That covers the latest version, and later ones with no further column. Any use is more than the data set's
        purpose, so the first authorization needs `purpose-differs` in `accept`. See docs/findings.md.

        No agreement limits or ends an authorization. So it needs `outside_agreement` once you have signed an
        agreement on the data set with `to`.
        """
        # Imported lazily: the small client has no ledger.
        from node.api.reviews.grant import require_unchanged, review_authorization

        session = self._session
        call = Authorize(session.full_name(name), parse_org(to))
        review = partial(review_authorization, session, call, outside_agreement=outside_agreement)
        # The ledger's file may be empty until the daemon answers.
        await session.client.query(topics.MEMBERSHIP)
        with accepting(accept):
            question = await run_in_thread(review)
            session.confirm(question)
            require_unchanged(call.data, question.rows, (await run_in_thread(review)).rows)
            outcome = await session.submit("sharing", "authorize", call)
        await note_withheld_key(self._session, call.data, call.recipient)
        return outcome

    async def unauthorize(self, name: str, to: str, *, with_derived: bool = False) -> Outcome:
        """End the access of `to`, however it was given, and bar automatic grants. This recalls no data.

        It also covers the data set's copies and derived data sets. `with_derived` also ends the jobs, studies and other
        uses of those with `to`.
        """
        call = Unauthorize(self._session.full_name(name), parse_org(to))
        outcome = await end_access(self._session, call, with_derived=with_derived)
        return replace(outcome, notes=(*outcome.notes, BARS_AUTOMATIC))

    async def record(self, name: str, file: Path | str, to: str) -> Outcome:
        """Record on the ledger that a file of a data set was given to `to` outside Lepton.

        Only a salted hash of the file is published. Raises `NotAccepted` unless the recipient is authorized, and
        `InvalidArgument` unless the file is an exact copy of a version in the vault, or of what that was added from.
        """
        session = self._session
        data, recipient = session.full_name(name), parse_org(to)
        await _require_copy(session, data, Path(file))
        session.confirm(
            Question(
                (
                    ("data", data),
                    ("shared with", recipient),
                    ("fingerprint", "a salted hash that reveals nothing about the file"),
                ),
                parties=(recipient,),
            )
        )
        commitment = _commit(session.folder, Path(file), f"{data.rpartition('/')[2]}-to-{to}")
        return await session.submit("sharing", "share", ShareData(data, recipient, commitment))

    async def arrivals(self) -> list[Arrival]:
        """List completed, running and stopped downloads of other members' data sets."""
        return await self._session.client.arrivals()

    async def fetch(self, data: str, *, basis: str = "", version: int = 0) -> Arrival:
        """Start or resume downloading a data set into the vault, without waiting for it to finish.

        Args:
            data: The data set, as `owner/name`.
            basis: The id of the grant or authorization to use. Defaults to any valid one.
            version: The version to download. Defaults to the latest that the grant covers.

        Raises:
            DaemonRefused: The data set is unknown, or this member may not fetch it.
        """
        session = self._session
        grant_id = parse_digest(basis, "request or authorisation") if basis else b""
        existing = newest(await self.arrivals(), data, version)
        has_new_grant = (
            existing is not None and existing["state"] == "here" and grant_id.hex() not in ("", existing["basis"])
        )
        if existing is None or existing["why"] or has_new_grant:
            wanted = str(version) if version else Message.of("the latest that your grant covers")
            rows = (("fetched", data), ("version", wanted), ("by", session.settings.org))
            session.confirm(Question(rows, parties=(data.partition("/")[0],)))
        arrival = await session.client.fetch_data(data, grant_id, version)
        if not version:
            await _note_newer_version(session, arrival)
        return arrival

    async def until_here(self, arrival: Arrival) -> AsyncIterator[Arrival]:
        """Yield a download's progress until it completes or stops."""
        current = arrival
        while current["state"] not in ("here", "stopped"):
            yield current
            await asyncio.sleep(POLL_S)
            latest = newest(await self.arrivals(), current["data"], current["version"])
            if latest is None:
                raise InvalidArgument(
                    f"{current['data']} is neither being fetched nor in the vault: see the daemon's log"
                )
            current = latest
        yield current

    async def replicate(self, name: str, at: str, *, version: int = 0) -> Outcome:
        """Ask the member `at` to store an encrypted replica. That member can't decrypt it, and may decline."""
        holder = parse_org(at)
        data, number = await self._resolve_version(name, version)
        rows = (("replica of", f"{data}, version {number}"), ("stored by", holder))
        self._session.confirm(Question(rows, parties=(holder,)))
        return await self._session.submit("replicas", "replicate", Replicate(data, number, holder))

    async def release(self, name: str, at: str, *, version: int = 0) -> Outcome:
        """Ask the member `at` to delete its replica of a data set."""
        data, number = await self._resolve_version(name, version)
        holder = parse_org(at)
        outcome = await self._session.submit("replicas", "release", Release(data, number, holder))
        notes = await run_in_thread(lambda: former_holder_notes(self._session, holder))
        return replace(outcome, notes=(*outcome.notes, *notes))

    async def restore(self, name: str, *, version: int = 0) -> AsyncIterator[dict[str, Any]]:
        """Restore one of this member's data sets from its replicas, yielding progress."""
        # Imported lazily: the small client has no vault.
        from node.api.datasets.availability import publish_availability

        owner, _, short_name = self._session.full_name(name).partition("/")
        if owner != self._session.settings.org:
            raise InvalidArgument(
                Message.of(
                    "only your own data sets can be restored; for {owner}'s, use: {lepton data fetch} {name}",
                    owner=owner,
                    name=name,
                )
            )
        async for progress in self._session.client.restore_data(short_name, version):
            yield progress
        await publish_availability(self._session, self._session.full_name(name))

    async def choose_holders(self, count: int) -> list[OrgId]:
        """Choose replica holders: the next `count` members in alphabetical order, wrapping around."""
        own = self._session.settings.org
        membership = await self._session.client.query(topics.MEMBERSHIP)
        members = [member["org"] for member in membership["members"] if member["votes"] and member["org"] != own]
        if len(members) < count:
            raise InvalidArgument(
                f"too few other members for the replicas: {count} needed, {len(members)} available; lower --replicas"
            )
        after = sorted(members, key=lambda org: (org < own, org))
        return [OrgId(org) for org in after[:count]]

    async def ask_for_copies(self, name: str, root: bytes, holders: Sequence[OrgId]) -> None:
        """Ask each holder to store a replica of the version whose Merkle root is `root`."""
        for holder in holders:
            data, number = await self._resolve_version(name, 0, root)
            await self._session.submit("replicas", "replicate", Replicate(data, number, holder))
            self._session.say(f"{holder} was asked to store a replica")

    async def _resolve_version(self, name: str, version: int, root: bytes | None = None) -> tuple[str, int]:
        """Resolve a data set to its full name and a version number, optionally by its Merkle root."""
        data_set = await self._session.data_set(name)
        matches = [
            entry["version"] for entry in data_set["history"] if root is not None and entry["commitment"] == root.hex()
        ]
        return data_set["data"], version or max(matches, default=data_set["version"])


def newest(arrivals: Sequence[Arrival], data: str, version: int) -> Arrival | None:
    """Return the download of this version of a data set, or of its latest version if `version` is 0."""
    matches = [download for download in arrivals if download["data"] == data and version in (0, download["version"])]
    return max(matches, key=lambda arrival: arrival["version"], default=None)


async def _note_newer_version(session: Session, arrival: Arrival) -> None:
    latest = (await session.data_set(arrival["data"]))["version"]
    if latest > arrival["version"]:
        session.say(
            Message.note(
                "newer-version-not-granted",
                "{data} has a newer version, {latest}, which this grant does not cover. To ask for it, run: "
                "{lepton data request} {data} --operation {operation} --purpose ...",
                data=arrival["data"],
                latest=latest,
                operation=arrival["operation"] or "download",
            )
        )


async def _require_copy(session: Session, data: str, file: Path) -> None:
    # Imported lazily: the small client has no vault.
    from node.app.consent.datasets.copies import identity_of
    from node.app.consent.datasets.exclusions import versions_among
    from node.app.folder.vaults import stored_records

    vault = await session.vault()

    def is_copy() -> bool:
        identity = identity_of(file)
        versions = stored_records(Folder(session.folder), session.settings.org_id, data)
        if any(versions_among(vault, versions, [identity])):
            return True
        return bool(versions) and identity in vault.originals.of_data_set(versions[0].name)

    try:
        if await run_in_thread(is_copy):
            return
    except OSError as error:
        raise InvalidArgument(f"cannot read {file}: {error.strerror}") from error
    raise InvalidArgument(
        Message.of(
            "{file} is not a copy of any version of {data} in your vault, so nothing was recorded. Name the file that "
            "you added or extracted, or add this one first: {lepton data add}",
            file=file,
            data=data,
        )
    )


def _commit(root: Path, file: Path, name: str) -> Digest:
    try:
        committed = commit_file(file, str(file), os.urandom(SALT_BYTES))
    except OSError as error:
        raise InvalidArgument(f"cannot read {file}: {error.strerror}") from error
    keep(Folder(root).commitments, f"{name}-{committed.commitment.hex()[:16]}", committed)
    return committed.commitment
