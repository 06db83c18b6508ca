"""Who belongs to the network: its members, and their votes on motions."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import cast

from node.api import joining
from node.api.arguments import parse_org
from node.api.errors import InvalidArgument
from node.api.joining import Invited, Joined, Nearby, card_named
from node.api.session import Question, Session
from node.api.shapes import Membership, Motion
from node.app.common.versions import installed_cel_version
from node.app.daemon.applicants import Applicant
from node.app.folder.creation import found_alone
from node.base.codec import decode
from node.base.types import Digest, Height, Parameters, PublicKey, is_cel_version
from node.edge.storage import read_card
from node.ledger import protocol
from node.ledger.contracts import membership
from node.operator import Outcome


@dataclass(frozen=True, slots=True)
class Vote:
    """A vote for a motion."""

    outcome: Outcome
    motion: Motion | None
    """The motion with its votes; None if it has passed. It comes into force in a later block."""


class Network:
    """The members of the network. More than two thirds of them must agree to a change.

    Methods that return a `Vote` vote for a motion, and open it if it is new.
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def found(self, name: str, *, parameters: Parameters | None = None) -> Digest:
        """Found a network of this organisation alone, for others to join. Returns the chain's id.

        Organisations that found one together pass a genesis file on: `node.app.folder.creation` drafts and signs it.
        """
        chosen = parameters or Parameters(cel_version=installed_cel_version())
        session = self._session
        return found_alone(session.folder, name, chosen, session.passphrase).body.digest

    async def invite(self, *, days: int = 7) -> Invited:
        """Make an invite to this network: one line of text. It gives no right; the members vote on who joins."""
        return await joining.invite(self._session, days)

    async def join(self, invite: str) -> Joined:
        """Install the network of an invite, and hand in this organisation's card. Then start the daemon."""
        return await joining.join(self._session, invite)

    async def discover(self, *, seconds: float = joining.LOOK_S, interfaces: Sequence[str] = ()) -> list[Nearby]:
        """The organisations on the local network that want to be seen, on all interfaces or those with these IPs."""
        return await joining.discover(seconds, tuple(interfaces))

    def applicants(self) -> list[Applicant]:
        """The organisations that asked this member to join the network, the oldest first."""
        return joining.applicants(self._session)

    async def members(self) -> Membership:
        """The members with their keys, the open motions, changes that are not in force yet, and proven faults."""
        return cast(Membership, await self._session.client.read("membership"))

    async def motion(self, motion: str) -> Motion:
        """The only open motion whose id begins so. Raises `InvalidArgument` if there is none or several."""
        found = (await self.members())["motions"]
        matching = [one for one in found if one["id"].startswith(motion.lower())] if motion else []
        if len(matching) != 1:
            how = "no open motion begins" if not matching else f"{len(matching)} motions begin"
            raise InvalidArgument(f"{how} with {motion!r}; to list them: lepton network motions")
        return matching[0]

    async def support(self, motion: str) -> Vote:
        """Vote for a motion of another member, named by its id or the first digits of it."""
        found = await self.motion(motion)
        if found["kind"] == "upgrade":
            return await self.upgrade(found["about"]["protocol"])
        return await self._vote(decode(membership.Support, bytes.fromhex(found["support"])).motion)

    async def withdraw(self, motion: str) -> Outcome:
        """Take back this member's vote for a motion that has not passed."""
        id_ = Digest(bytes.fromhex((await self.motion(motion))["id"]))
        return await self._session.submit(membership.NAME, "withdraw", membership.Withdraw(id_))

    async def admit(self, card: Path | str) -> Vote:
        """Vote to admit an applicant, by its name, or the organisation of a card file.

        First compare its code or its organisation key, for example by phone.
        """
        return await self._vote(membership.Admit(card_named(self._session, card)))

    async def suspend(self, org: str) -> Vote:
        """Vote to suspend a member: it can neither vote nor connect until it is admitted again."""
        return await self._vote(membership.Suspend(parse_org(org)))

    async def remove(self, org: str) -> Vote:
        """Vote to remove an organisation from the network."""
        return await self._vote(membership.Remove(parse_org(org)))

    async def revoke(self, org: str, key: str) -> Vote:
        """Vote to revoke a stolen key for ever. For a TLS key, give its `certificate_sha256`."""
        try:
            raw = bytes.fromhex(key)
        except ValueError:
            raw = b""
        if len(raw) != 32:
            raise InvalidArgument(
                f"{key!r} is not a key: copy its 64 hexadecimal digits from lepton network members --json"
            )
        return await self._vote(membership.Revoke(parse_org(org), PublicKey(raw)))

    async def replace(self, card: Path | str) -> Vote:
        """Vote for the new card of a member that lost its organisation key, or from which the key was stolen."""
        return await self._vote(membership.Replace(read_card(Path(card))))

    async def adopt(self, cel_version: str, *, from_height: int) -> Vote:
        """Vote to evaluate contracts with another version of CEL from a height on."""
        if not is_cel_version(cel_version):
            raise InvalidArgument(
                f"{cel_version!r} is not a version; give one of the package cel-expr-python, such as 0.1.4"
            )
        return await self._vote(membership.Adopt(cel_version, Height(from_height)))

    async def upgrade(self, version: int = protocol.LATEST) -> Vote:
        """Vote to use a newer protocol version of the ledger, by default the latest that this Lepton supports.

        It applies from the block after the deciding vote and cannot be undone.
        """
        if not protocol.FIRST <= version <= protocol.LATEST:
            raise InvalidArgument(
                f"this version of Lepton supports protocol versions {protocol.FIRST} to {protocol.LATEST}, not "
                f"{version}; install a Lepton that supports it before you vote"
            )
        return await self._vote(membership.Upgrade(version))

    async def leave(self) -> Outcome:
        """Leave the network. To come back, this organisation must be admitted by the members again."""
        self._session.confirm(Question(words="Leave the network? Only its members can admit you again"))
        return await self._session.submit(membership.NAME, "leave", membership.Leave())

    async def _vote(self, motion: membership.Motion) -> Vote:
        if isinstance(motion, membership.Upgrade):
            outcome = await self._session.submit(membership.NAME, "upgrade", motion)
        else:
            outcome = await self._session.submit(membership.NAME, "support", membership.Support(motion))
        id_ = membership.motion_id(motion).hex()
        still = next((one for one in (await self.members())["motions"] if one["id"] == id_), None)
        return Vote(outcome, still)
