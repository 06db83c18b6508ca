"""Record linkage: finds the persons that two members share, by private set intersection. See docs/linkage.md."""

import asyncio
import builtins
from collections.abc import Sequence
from typing import Final

from node.api.arguments import check_reason, parse_org
from node.api.errors import InvalidArgument
from node.api.linkage.options import Choices, parse_purpose, proposed_fields, reviewed_options
from node.api.oversight.comments import commenting
from node.api.reviews.linkage import linkage_question
from node.api.session import Progress, Session, accepted, no_progress, warn_if_slow
from node.app.text.words import word
from node.base.findings.acceptance import accepting
from node.base.messages import Message
from node.edge.rpc import Outcome, topics
from node.edge.rpc.linkage_shapes import Linkage, LinkageProposal, LinkageSummary
from node.ledger.contracts import linkages

WATCH_INTERVAL_S: Final = 0.5
NOTICE_AFTER_POLLS: Final = 40
UNDER_WAY: Final = ("proposed", "waiting", "running")
"""The states that can change without a person at this member."""


class Linkages:
    """Find the persons that you share with another member, without exchanging lists. See docs/linkage.md.

    Methods identify a linkage by its id or a unique prefix.

    Example::

        proposed = await member.linkages.propose("patients", id_columns=["nid"], partner="clinic", purpose="count")
        linkage = await member.linkages.wait(proposed.id)
        print(linkage["state"], linkage["result"])
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list(self) -> builtins.list[LinkageSummary]:
        """List the network's most recent linkages, newest first."""
        return await self._session.client.query(topics.LINKAGES)

    async def get(self, linkage: str) -> Linkage:
        """Return a linkage, with what this member has approved and learned."""
        return await self._session.client.query(topics.LINKAGE, linkage=linkage)

    async def propose(
        self,
        data_set: str,
        *,
        id_columns: Sequence[str],
        partner: str,
        purpose: str,
        columns: Sequence[str] = (),
        name: str = "",
        ids_max: int | None = None,
        description: str = "",
        read_as: Sequence[str] = (),
        comment: str = "",
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Propose a linkage and approve it with your data, after confirmation.

        Args:
            data_set: One of your own, in your vault.
            id_columns: The columns that identify a person. All members see these names. Each is compared as its type
                suggests, unless you write `COLUMN:text`, `COLUMN:integer` or `COLUMN:date`. `COLUMN:loose` ignores
                case, spaces, punctuation and invisible marks.
            partner: The other member.
            purpose: `count`, `deduplicate` or `match`.
            columns: For `match`, the columns that your new data set keeps.
            name: The name of your new data set. Defaults to that of `data_set` with `-deduplicated` or `-matched`.
                Repeating a linkage adds a version.
            ids_max: How many ids the partner may test against yours, in all attempts together. Defaults to ten times
                your number of ids, and at least 100,000.
            description: Why you ask. All members see it.
            read_as: Overrides for parsing the table, like the `--read-as` option.
            comment: For your audit trail and the second approver.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.

        Returns:
            The outcome, whose `id` is the linkage's id.

        Raises:
            DaemonRefused: The ids cannot be read or are rounded, or a budget or the egress policy forbids linkage.
        """
        session = self._session
        fields = await proposed_fields(session, data_set, id_columns)
        proposal: LinkageProposal = {
            "partner": parse_org(partner),
            "purpose": parse_purpose(purpose),
            "fields": fields,
            "description": description,
        }
        if proposal["partner"] == session.settings.org:
            raise InvalidArgument(
                Message.of("name another member as the partner. To combine your own tables: {lepton data join}")
            )
        await session.require_members([proposal["partner"]])
        choices = Choices(data_set, [field["label"] for field in fields], ids_max, columns, name, read_as)
        with accepting(accept):
            options, review = await reviewed_options(session, proposal, None, choices)
            session.confirm(linkage_question(session.settings.org, proposal, None, options, review))
            with commenting(comment):
                return accepted(await warn_if_slow(session.client.propose_linkage(proposal, options), session.say))

    async def approve(
        self,
        linkage: str,
        data_set: str = "",
        *,
        id_columns: Sequence[str] = (),
        ids_max: int | None = None,
        columns: Sequence[str] = (),
        name: str = "",
        read_as: Sequence[str] = (),
        repeat_under: str = "",
        comment: str = "",
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Approve a linkage with your data, after confirmation. It runs once both members have approved it.

        The arguments are those of `propose`. `id_columns` defaults to the proposer's names, and `ids_max` is required.
        A repeated approval, such as with a larger `ids_max`, keeps the earlier values of the arguments that you omit.

        `repeat_under` names an agreement. While that is in force, your daemon approves further linkages with the same
        terms, with the latest version of `data_set` and the same columns. `ids_max` is then the total of all of them.
        """
        session = self._session
        details = await self.get(linkage)
        if session.settings.org not in (details["proposer"], details["partner"]):
            raise InvalidArgument(
                Message.of(
                    "only {proposer} and {partner} decide on this linkage",
                    proposer=details["proposer"],
                    partner=details["partner"],
                )
            )
        if details["state"] in ("done", "refused", "stopped"):
            raise InvalidArgument(
                Message.of(
                    "linkage {id} has ended ({state}); propose a new one",
                    id=details["id"][:8],
                    state=word(details["state"]),
                )
            )
        choices = Choices(data_set, id_columns, ids_max, columns, name, read_as, repeat_under).completed(details)
        with accepting(accept):
            options, review = await reviewed_options(session, details, details, choices)
            session.confirm(linkage_question(session.settings.org, details, details, options, review))
            with commenting(comment):
                approval = session.client.approve_linkage(bytes.fromhex(details["id"]), options)
                return accepted(await warn_if_slow(approval, session.say))

    async def refuse(self, linkage: str, why: str = "") -> Outcome:
        """Refuse a linkage. All members can read `why`."""
        return await self._session.submit(linkages.NAME, "refuse", await self._end(linkage, why))

    async def stop(self, linkage: str, why: str = "", *, with_derived: bool = False) -> Outcome:
        """Stop a linkage at once, even without the daemon. What either member has learned or stored stays.

        `with_derived` also stops the same members' use of the data sets that are derived from its data.
        """
        # Imported lazily: it loads every contract.
        from node.api.oversight.stopping import take_back

        return await take_back(
            self._session, linkages.NAME, "stop", await self._end(linkage, why), with_derived=with_derived
        )

    async def wait(self, linkage: str, progress: Progress = no_progress) -> Linkage:
        """Return a linkage once it has ended or needs a person. `progress` gets the percentage done, and 100."""
        details = await self.get(linkage)
        waiting_polls = 0
        while details["state"] in UNDER_WAY:
            if details["progress"] is not None:
                progress(int(details["progress"] * 100), 100)
            waiting_polls = waiting_polls + 1 if details["state"] == "waiting" and details["reason"] else 0
            # The other daemon always needs a moment to read its ids.
            if waiting_polls == NOTICE_AFTER_POLLS:
                self._session.say(f"still waiting: {details['reason']}")
            await asyncio.sleep(WATCH_INTERVAL_S)
            details = await self.get(details["id"])
        return details

    async def _end(self, linkage: str, why: str) -> linkages.End:
        check_reason(why)
        id_ = await self._session.find("linkage", linkage)
        return linkages.End(id_, why)
