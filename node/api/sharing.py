"""Data sets on their way between members: permissions, fetches and encrypted copies."""

import asyncio
import os
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any, cast

from node.api.arguments import parse_digest, parse_org
from node.api.errors import InvalidArgument
from node.api.session import Question, Session
from node.api.shapes import Arrival
from node.app.folder.commitments import SALT_BYTES, commit_file, keep
from node.app.folder.settings import Folder
from node.base.types import Digest, OrgId
from node.ledger.contracts.replicas import Release, Replicate
from node.ledger.contracts.sharing import Authorize, ShareData, Unauthorize
from node.operator import Outcome

POLL_S = 0.2


class Sharing:
    """What leaves and reaches this member's vault. An own data set is named by its name, another's by `owner/name`."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def authorize(self, name: str, to: str) -> Outcome:
        """Let another organisation fetch an own data set for any use, without a request."""
        call = Authorize(self._session.full_name(name), parse_org(to))
        effect = f"This hands over the rows: {to} can fetch the whole data set and its key, for any use."
        self._session.confirm(
            Question((("data", call.data), ("may be received by", call.recipient), ("effect", effect)))
        )
        return await self._session.submit("sharing", "authorize", call)

    async def unauthorize(self, name: str, to: str) -> Outcome:
        """Withdraw an authorisation. What the other organisation already received cannot be taken back."""
        return await self._session.submit(
            "sharing", "unauthorize", Unauthorize(self._session.full_name(name), parse_org(to))
        )

    async def record(self, name: str, file: Path | str, to: str) -> Outcome:
        """Record on the ledger that this member hands over a file of a data set in another way.

        Only a salted fingerprint of the file is published. Refused unless the recipient is authorised.
        """
        session = self._session
        data, recipient = session.full_name(name), parse_org(to)
        session.confirm(
            Question(
                (
                    ("data", data),
                    ("handed over to", recipient),
                    ("fingerprint", "salted: it reveals nothing of the file"),
                )
            )
        )
        commitment = _commit(session.folder, Path(file), f"{data.rpartition('/')[2]}-to-{to}")
        return await session.submit("sharing", "share", ShareData(data, recipient, commitment))

    async def arrivals(self) -> list[Arrival]:
        """Other members' data sets that were fetched, are being fetched, or were stopped."""
        return cast("list[Arrival]", await self._session.client.arrivals())

    async def fetch(self, data: str, *, basis: str = "", version: int = 0) -> Arrival:
        """Start to fetch another member's data set into the vault, or go on with it. Returns at once.

        `basis` is the id of the request or authorisation that permits it; by default any valid one. Version 0 is the
        newest.
        """
        session = self._session
        chosen = parse_digest(basis, "request or authorisation") if basis else b""
        known = newest(await self.arrivals(), data, version)
        has_new_basis = known is not None and known["state"] == "here" and chosen.hex() not in ("", known["basis"])
        if known is None or known["state"] == "stopped" or has_new_basis:
            session.confirm(Question((("fetched", data), ("by", session.settings.org))))
        return cast(Arrival, await session.client.fetch_data(data, chosen, version))

    async def until_here(self, arrival: Arrival) -> AsyncIterator[Arrival]:
        """The progress of a fetch, until the data set is here or the fetch is stopped."""
        found = arrival
        while found["state"] not in ("here", "stopped"):
            yield found
            await asyncio.sleep(POLL_S)
            looked = newest(await self.arrivals(), found["data"], found["version"])
            if looked is None:
                raise InvalidArgument(
                    f"{found['data']} is neither being fetched nor in the vault: see the daemon's log"
                )
            found = looked
        yield found

    async def replicate(self, name: str, at: str, *, version: int = 0) -> Outcome:
        """Ask another member to keep an encrypted copy of an own data set. It cannot read it, and may decline."""
        holder = parse_org(at)
        data, number = await self._own(name, version)
        self._session.confirm(Question((("copy of", f"{data}, version {number}"), ("kept at", holder))))
        return await self._session.submit("replicas", "replicate", Replicate(data, number, holder))

    async def release(self, name: str, at: str, *, version: int = 0) -> Outcome:
        """Tell a member to delete its copy of an own data set."""
        data, number = await self._own(name, version)
        return await self._session.submit("replicas", "release", Release(data, number, parse_org(at)))

    async def restore(self, name: str, *, version: int = 0) -> AsyncIterator[dict[str, Any]]:
        """Restore an own data set that the vault lost from members' copies. Yields the progress."""
        owner, _, own_name = self._session.full_name(name).partition("/")
        if owner != self._session.settings.org:
            raise InvalidArgument(
                f"only your own data sets can be restored; for {owner}'s, use: lepton data fetch {name}"
            )
        async for found in self._session.client.restore_data(own_name, version):
            yield found

    async def choose_holders(self, count: int) -> list[OrgId]:
        """Choose members to keep copies: those that follow this one in alphabetical order."""
        own = self._session.settings.org
        found = await self._session.client.read("membership")
        members = [member["org"] for member in found["members"] if member["votes"] and member["org"] != own]
        if len(members) < count:
            raise InvalidArgument(f"{count} copies need {count} other members, but there are only {len(members)}")
        after = sorted(members, key=lambda org: (org < own, org))
        return [OrgId(org) for org in after[:count]]

    async def ask_for_copies(self, name: str, root: bytes, holders: Sequence[OrgId]) -> None:
        """Ask each holder to keep a copy of the version with this fingerprint."""
        for holder in holders:
            data, number = await self._own(name, 0, root)
            await self._session.submit("replicas", "replicate", Replicate(data, number, holder))
            self._session.say(f"{holder} was asked to keep a copy")

    async def _own(self, name: str, version: int, root: bytes | None = None) -> tuple[str, int]:
        """The full name of an own data set, and the number of the version (of this fingerprint)."""
        found = await self._session.data_set(name)
        of_root = [one["version"] for one in found["history"] if root is not None and one["commitment"] == root.hex()]
        return found["data"], version or max(of_root, default=found["version"])


def newest(arrivals: Sequence[Arrival], data: str, version: int) -> Arrival | None:
    """The newest of the arrivals of a data set, or the one of this version."""
    found = [one for one in arrivals if one["data"] == data and version in (0, one["version"])]
    return max(found, key=lambda arrival: arrival["version"], default=None)


def _commit(root: Path, file: Path, name: str) -> Digest:
    try:
        committed = commit_file(file, str(file), os.urandom(SALT_BYTES))
    except OSError as error:
        raise InvalidArgument(f"cannot read {file}: {error.strerror}") from error
    keep(Folder(root).commitments, f"{name}-{committed.commitment.hex()[:16]}", committed)
    return committed.commitment
