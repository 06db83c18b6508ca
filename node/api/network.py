"""Network membership: founding, joining and voting on motions."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import zip_longest
from pathlib import Path

from node.api import joining
from node.api.arguments import parse_org
from node.api.errors import InvalidArgument
from node.api.joining import Invited, Joined, Nearby, card_named, confirm_codes
from node.api.membership.about import confirm_about
from node.api.membership.departure import KEEP_RUNNING, wait_until_released
from node.api.session import Question, Session, accepted, warn_if_slow
from node.api.shapes import Membership, Motion
from node.app.admin.refounding.step import Refounding
from node.app.daemon.applicants import Applicant
from node.app.folder.creation import create_solo_network
from node.app.text.versions import installed_cel_version
from node.base.codec import decode, encode
from node.base.messages import Message, has_code
from node.base.types import Card, Digest, Height, Parameters, PublicKey, is_cel_version
from node.edge.rpc import DaemonUnreachable, Outcome, topics
from node.edge.rpc.calls import Calls
from node.edge.rpc.shapes import Status
from node.ledger import protocol
from node.ledger.contracts import membership
from node.ledger.contracts.membership.contacts import Contact, why_not_contact


@dataclass(frozen=True, slots=True)
class Vote:
    """A vote for a motion."""

    outcome: Outcome
    motion: Motion | None
    """The motion with its votes, or None if it has passed. A passed motion takes effect in a later block."""


class Network:
    """Network membership. A change needs the votes of more than two thirds of the members.

    Methods that return a `Vote` open the motion if it is new. They raise `InvalidArgument` for a malformed name, key or
    version.

    Example::

        print((await member.network.invite()).line)
        # After east has joined with the invite:
        vote = await member.network.admit("east", code="phtw-xkzt-qob3")
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def found(self, name: str, *, parameters: Parameters | None = None) -> Digest:
        """Create a network with this organisation as its only member, and return the chain id.

        To create one jointly, draft and sign a genesis file with the commands of `lepton network`.
        """
        chosen = parameters or Parameters(cel_version=installed_cel_version())
        session = self._session
        return create_solo_network(session.folder, name, chosen, session.passphrase).body.digest

    async def invite(self, *, days: int = 7) -> Invited:
        """Create an invite that is valid for `days`. It grants no access: the members still vote on admission."""
        return await joining.invite(self._session, days)

    async def join(
        self,
        invite: str,
        *,
        proxy: str | None = None,
        no_proxy: Sequence[str] = (),
        proxy_credentials_file: Path | str | None = None,
    ) -> Joined:
        """Install the invite's genesis file and apply for admission. Start the daemon afterwards.

        A member that knows none of its current peers calls it too, with an invite from any of them. The proxy
        arguments are the settings of `[network]` in node.toml, and are saved there once they have worked.

        Raises:
            InviteError: The invite is malformed or expired, or doesn't match the member's response. Or this member has
                only a loopback address, and the inviter is on another machine. Or another member has its name.
                Or the inviter's ledger is a fork of this member's.
            LinkError: None of the invite's addresses could be reached.
        """
        credentials_file = None if proxy_credentials_file is None else Path(proxy_credentials_file)
        return await joining.join(self._session, invite, proxy, no_proxy, credentials_file)

    async def discover(self, *, seconds: float = joining.DISCOVERY_S, interfaces: Sequence[str] = ()) -> list[Nearby]:
        """Listen for organisations on the local network. `interfaces` restricts the search to these local IPs."""
        return await joining.discover(seconds, tuple(interfaces))

    def applicants(self) -> list[Applicant]:
        """List the organisations that sent this member a join request, oldest first."""
        return joining.applicants(self._session)

    async def members(self) -> Membership:
        """Return the members and their keys, open motions, pending changes and proven faults."""
        return await self._session.client.query(topics.MEMBERSHIP)

    async def motion(self, motion: str) -> Motion:
        """Return the open motion with this id prefix. Raises `InvalidArgument` unless exactly one matches."""
        motions = (await self.members())["motions"]
        matching = [candidate for candidate in motions if candidate["id"].startswith(motion.lower())] if motion else []
        if not matching:
            raise InvalidArgument(
                Message.of(
                    "no open motion begins with {motion!r}; to list them: {lepton network motions}", motion=motion
                )
            )
        if len(matching) > 1:
            raise InvalidArgument(
                Message.of(
                    "{count} motions begin with {motion!r}; to list them: {lepton network motions}",
                    count=len(matching),
                    motion=motion,
                )
            )
        return matching[0]

    async def support(self, motion: str) -> Vote:
        """Vote for an open motion, given its id or a unique prefix."""
        (vote,) = await self.support_all([motion])
        return vote

    async def support_all(self, motions: Sequence[str]) -> list[Vote]:
        """Vote for several open motions at once, such as those of `admit_all`."""
        selected = {candidate["id"]: candidate for candidate in [await self.motion(motion) for motion in motions]}
        upgrades = [motion["about"]["protocol"] for motion in selected.values() if motion["kind"] == "upgrade"]
        if upgrades and len(selected) > 1:
            raise InvalidArgument(Message.of("vote for an upgrade by itself, with: {lepton network upgrade}"))
        if upgrades:
            return [await self.upgrade(upgrades[0])]
        return await self._vote_together([_decoded(motion) for motion in selected.values()])

    async def withdraw(self, motion: str) -> Outcome:
        """Withdraw this member's vote for an open motion."""
        id_ = Digest(bytes.fromhex((await self.motion(motion))["id"]))
        return await self._session.submit(membership.NAME, "withdraw", membership.Withdraw(id_))

    async def admit(self, card: Path | str, *, code: str | None = None) -> Vote:
        """Vote to admit an organisation, given a card file, or the name of an applicant or of one in an open motion.

        `code` is the verification code that the applicant gave you out of band, such as by phone. A card with another
        code raises `InvalidArgument`. Without it, `confirm` gets the card's code before the vote. This member dials the
        card's addresses, and the outcome's notes say whether they answer.
        """
        (vote,) = await self.admit_all([card], codes=None if code is None else [code])
        return vote

    async def admit_all(self, cards: Sequence[Path | str], *, codes: Sequence[str] | None = None) -> list[Vote]:
        """Vote to admit several organisations, each as in `admit`. `codes` has one code for each card, in their order.

        The votes get into one block, so that none of the newcomers has a vote on the others. If a name is unknown or a
        code is wrong, no vote is cast.
        """
        if codes is not None and len(codes) != len(cards):
            raise InvalidArgument(
                f"pass one code for each applicant, in the same order: {len(cards)}, not {len(codes)}"
            )
        named = [await self._applicant(card, code) for card, code in zip_longest(cards, codes or ())]
        applicants = list(dict.fromkeys(named))
        if len({applicant.body.org for applicant in applicants}) < len(applicants):
            raise InvalidArgument("two of these cards have the same name: pass only one of them")
        if codes is None:
            confirm_codes(self._session, applicants)
        return await self._vote_together([membership.Admit(applicant) for applicant in applicants])

    async def suspend(self, org: str) -> Vote:
        """Vote to suspend a member: it can neither vote nor connect until it is admitted again."""
        return await self._vote(membership.Suspend(parse_org(org)))

    async def remove(self, org: str) -> Vote:
        """Vote to remove an organisation from the network."""
        return await self._vote(membership.Remove(parse_org(org)))

    async def revoke(self, org: str, key: str) -> Vote:
        """Vote to permanently revoke a compromised key, given in hexadecimal. For TLS, pass `certificate_sha256`."""
        try:
            raw = bytes.fromhex(key)
        except ValueError:
            raw = b""
        if len(raw) != 32:
            raise InvalidArgument(
                Message.of(
                    "{key!r} is not a key: copy its 64 hexadecimal digits from {lepton network members} --json", key=key
                )
            )
        return await self._vote(membership.Revoke(parse_org(org), PublicKey(raw)))

    async def replace(self, card: Path | str, *, code: str | None = None) -> Vote:
        """Vote to replace the card of a member whose keys were lost or stolen. The arguments are as in `admit`."""
        replacement = card_named(self._session, card, code)
        if code is None:
            confirm_codes(self._session, [replacement])
        return await self._vote(membership.Replace(replacement))

    async def adopt(self, cel_version: str, *, from_height: int) -> Vote:
        """Vote to evaluate contracts with another version of CEL from a height on."""
        if not is_cel_version(cel_version):
            raise InvalidArgument(
                f"{cel_version!r} is not a version; give a version of the package cel-expr-python, such as 0.1.4"
            )
        return await self._vote(membership.Adopt(cel_version, Height(from_height)))

    async def upgrade_target(self) -> int:
        """The protocol version that `lepton network upgrade` votes for.

        It is the latest one, unless a motion for an earlier one is open, or a connected peer runs another release.
        Members with an older Lepton can only vote for an earlier version, and split votes would pass neither.
        """
        status = await self._session.client.status()
        motions = (await self.members())["motions"]
        upgrades = (each for each in motions if each["kind"] == "upgrade" and not each["run_out"])
        versions: list[int] = [each["about"]["protocol"] for each in upgrades]
        versions += _other_releases(status).values()
        return min([protocol.LATEST, *(version for version in versions if version > status["protocol"])])

    async def upgrade(self, version: int = protocol.LATEST) -> Vote:
        """Vote to use a newer protocol version of the ledger, by default the latest that this Lepton supports.

        It applies from the block after the deciding vote and cannot be undone.
        """
        if not protocol.FIRST <= version <= protocol.LATEST:
            raise InvalidArgument(
                f"this version of Lepton supports protocol versions {protocol.FIRST} to {protocol.LATEST}, not "
                f"{version}; install a Lepton that supports it before you vote"
            )
        supported = _other_releases(await self._session.client.status())
        if others := [org for org, highest in supported.items() if highest < version]:
            self._session.say(
                Message.of(
                    "These members run another release of Lepton: {orgs}. Any that doesn't support protocol version "
                    "{version} stops when the motion passes. To check, run: {lepton doctor}",
                    orgs=", ".join(others),
                    version=version,
                )
            )
        return await self._vote(membership.Upgrade(version))

    async def leave(self) -> Outcome:
        """Leave the network. Rejoining requires a new admission vote.

        Returns once the others no longer need this member's vote, so that its daemon can be stopped. If that is not
        certain within a minute, the outcome has a note that says so.
        """
        self._session.confirm(Question(words="Leave the network? To rejoin, the members must admit you again."))
        client, before = self._session.client, None
        # Without the daemon, the departure is stored for it to send.
        with suppress(DaemonUnreachable):
            before = await client.status()
        outcome = await self._session.submit(membership.NAME, "leave", membership.Leave())
        if outcome.accepted and before is not None and await wait_until_released(client, before):
            return outcome
        return replace(outcome, notes=(*outcome.notes, KEEP_RUNNING))

    async def refound(
        self, file: Path | str, *, others: Sequence[str] = (), accept_fork: bool = False, reset_time: bool = False
    ) -> Refounding:
        """Take this member's next step in refounding a network that has lost its quorum. Stop the daemon first.

        Repeat it whenever the file comes back, until the state is `installed`. See docs/members.md#refound-a-network.

        Args:
            file: The file that the founders pass on, which is created or updated. Or the genesis file of a finished
                refounding, to move this folder to it.
            others: For a new file, the other remaining members.
            accept_fork: Proceed although a second successor cannot be ruled out, as for the survivor of two.
            reset_time: Set a ledger that is ahead of the clock back to it. Each founder passes this in its first step.

        Raises:
            LedgerError: The founders are too few, the file fails verification, or this member signed another successor.
            InvalidArgument: The step needs `accept_fork`.
        """
        # Imported lazily: it loads every contract.
        from node.api.membership import refounding

        return await refounding.refound(
            self._session, Path(file), others, accept_fork=accept_fork, reset_time=reset_time
        )

    async def cancel_refounding(self) -> None:
        """Return to the old chain. Raises `SettingsError` once this member has signed a successor."""
        from node.api.membership import refounding

        await refounding.cancel(self._session)

    async def publish_contact(self, contact: str) -> Outcome:
        """Tell the other members how to reach this one's people, after confirmation. An empty text removes that.

        Earlier blocks keep the text permanently.
        """
        if why := why_not_contact(contact := contact.strip()):
            raise InvalidArgument(why)
        confirm_about(self._session, {"contact": contact} if contact else {})
        return await self._session.submit(membership.NAME, "contact", Contact(contact))

    async def _applicant(self, card: Path | str, code: str | None) -> Card:
        network = await self.members()
        try:
            return card_named(self._session, card, code, _cards_to_admit(network["motions"]))
        except InvalidArgument as error:
            if has_code(error.message, "applicant-code-differs"):
                raise
            # An admitted applicant is no longer listed.
            states = {one["org"]: one["state"] for one in network["members"]}
            if states.get(str(card)) in ("candidate", "member"):
                why = Message.of("{org} has already been admitted, so it needs no more votes", org=card)
                raise InvalidArgument(why) from error
            raise

    async def _vote(self, motion: membership.Motion) -> Vote:
        (vote,) = await self._vote_together([motion])
        return vote

    async def _vote_together(self, motions: Sequence[membership.Motion]) -> list[Vote]:
        outcomes = await _submit_votes(self._session, motions)
        network = await self.members()
        open_motions = {motion["id"]: motion for motion in network["motions"]}
        outbound_only = _outbound_only_orgs(network, motions)
        reports = await asyncio.gather(*(_dial_if_applicant(self._session, one, outbound_only) for one in motions))
        votes = []
        for motion, outcome, notes in zip(motions, outcomes, reports, strict=True):
            pending = open_motions.get(membership.motion_id(motion).hex())
            votes.append(Vote(replace(outcome, notes=(*outcome.notes, *notes)), pending))
        return votes


async def _submit_votes(session: Session, motions: Sequence[membership.Motion]) -> list[Outcome]:
    """Several votes get into one block, so that the same members decide on all of them. Raises `NotAccepted`."""
    calls = []
    for motion in motions:
        if isinstance(motion, membership.Upgrade):
            assert len(motions) == 1, "`support_all` has checked it"
            return [await session.submit(membership.NAME, "upgrade", motion)]
        calls.append(membership.Support(motion))
    if len(calls) <= 1:
        return [await session.submit(membership.NAME, "support", call) for call in calls]
    payloads = [encode(call) for call in calls]
    outcomes = await warn_if_slow(session.client.call(Calls.support_together, payloads), session.say)
    return [accepted(outcome) for outcome in outcomes]


def _outbound_only_orgs(network: Membership, motions: Sequence[membership.Motion]) -> set[str]:
    """The members and candidates that only dial out, and the applicants in these motions that do."""
    addresses: dict[str, Sequence[str]] = {}
    for member in network["members"]:
        if member["state"] in ("candidate", "member"):
            addresses[member["org"]] = member["addresses"]
    for motion in motions:
        if isinstance(motion, membership.Admit):
            addresses[motion.card.body.org] = motion.card.body.addresses
    return {org for org, published in addresses.items() if not published}


async def _dial_if_applicant(session: Session, motion: membership.Motion, outbound_only: set[str]) -> list[str]:
    if not isinstance(motion, membership.Admit):
        return []
    # Imported lazily: loads the gRPC stubs.
    from node.api.membership.dialling import dial_applicant

    return await dial_applicant(session.folder, motion.card, outbound_only)


def _decoded(motion: Motion) -> membership.Motion:
    """Not for an upgrade, which has its own call."""
    return decode(membership.Support, bytes.fromhex(motion["support"])).motion


def _cards_to_admit(motions: Sequence[Motion]) -> list[Card]:
    """Those in the open motions."""
    # Only admissions are decoded, because `Support` cannot hold an upgrade.
    decoded = (_decoded(motion) for motion in motions if motion["kind"] == "admit" and not motion["run_out"])
    return [motion.card for motion in decoded if isinstance(motion, membership.Admit)]


def _other_releases(status: Status) -> dict[str, int]:
    """The connected peers with another release than this member's, and the protocol version they surely support."""
    known = {release: version for version, release in protocol.RELEASES.items()}
    return {
        peer["org"]: known.get(software, protocol.OLDEST_WORKING)
        for peer in status["peers"]
        if (software := peer.get("software")) is not None and software != status["version"]
    }
