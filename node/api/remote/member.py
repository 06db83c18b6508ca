"""`RemoteMember`, a `Member` that works through the HTTP API."""

from collections.abc import Callable
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from node.api.http import shapes
from node.api.member import Member
from node.api.remote.connection import Connection
from node.api.remote.errors import NeedsServer
from node.api.remote.forwarding import RemoteSession, remote
from node.api.remote.logins import find_login
from node.api.session import Question, always_confirm, warn
from node.api.shapes import Purge
from node.base.no_folder import NO_FOLDER

if TYPE_CHECKING:
    from node.api.remote.compute import RemoteResources, RemoteTasks
    from node.api.remote.data import RemoteData
    from node.api.remote.linkages import RemoteLinkages
    from node.api.remote.oversight import RemoteApprovals, RemoteAudit, RemoteLedger, RemotePermits
    from node.api.remote.sharing import RemoteAgreements, RemoteContracts, RemoteRequests, RemoteSharing
    from node.api.remote.statistics import RemoteStats, RemoteStudies
    from node.api.remote.training import RemoteJobs, RemoteModelCards, RemoteModels, RemotePrivacy, RemotePrograms


@remote("member", inherits=("close",))
class RemoteMember(Member):
    """A client for a member on another machine, with the methods, results and errors of `Member`.

    Files are this machine's, except for the data of an approval. Whatever the HTTP API lacks raises `NeedsServer`.
    Calls also raise `Unauthorized`, `Forbidden` and `RemoteError`. See docs/remote.md.

    Args:
        url: The address of the member's dashboard. It must be HTTPS, except on loopback.
        token: Defaults to `LEPTON_TOKEN`, and then to the token that `lepton login` stored.
        ca_file: The certificates to trust instead of the system's. Defaults to `LEPTON_CA_FILE`, and then to that of
            `lepton login`.
        confirm: As for `Member`.
        say: As for `Member`.

    Example::

        async with RemoteMember("https://lepton.north.example") as member:
            fit = await member.stats.glm("disease ~ age + sex", family="binomial")
    """

    _session: RemoteSession

    def __init__(
        self,
        url: str,
        *,
        token: str | None = None,
        ca_file: Path | str | None = None,
        confirm: Callable[[Question], None] = always_confirm,
        say: Callable[[str], None] = warn,
    ) -> None:
        connection = Connection(find_login(url, token, ca_file), confirm, say)
        self._session = RemoteSession(NO_FOLDER, confirm, say, None, _no_daemon, connection)

    async def whoami(self) -> shapes.Identity:
        """Return the token's user, with its roles and assignments."""
        identity: shapes.Identity = await self._session.call("member.whoami")
        return identity

    async def waiting(self) -> shapes.Waiting:
        """Return what waits for your decision: your `inbox`, and its studies, queries, jobs and linkages in full."""
        waiting: shapes.Waiting = await self._session.call("member.waiting")
        return waiting

    async def purge(self, subject: str, *, dry_run: bool = False, wait: bool = True) -> Purge:
        """Like `Member.purge`, for admins. It never waits: running work that needs the files raises an error."""
        report: Purge = await self._session.call("member.purge", subject=subject, dry_run=dry_run)
        return report

    async def data_choices(self) -> shapes.DataChoices:
        """Return the data with which you can approve a study or a job."""
        choices: shapes.DataChoices = await self._session.call("data.choices")
        return choices

    # Imported lazily, as in `Member`.

    @cached_property
    def data(self) -> "RemoteData":
        """The catalog of data sets."""
        from node.api.remote.data import RemoteData

        return RemoteData(self._session)

    @cached_property
    def agreements(self) -> "RemoteAgreements":
        """Data use agreements."""
        from node.api.remote.sharing import RemoteAgreements

        return RemoteAgreements(self._session)

    @cached_property
    def requests(self) -> "RemoteRequests":
        """Requests for access, and grants."""
        from node.api.remote.sharing import RemoteRequests

        return RemoteRequests(self._session)

    @cached_property
    def sharing(self) -> "RemoteSharing":
        """Authorizations, and fetches into the member's vault."""
        from node.api.remote.sharing import RemoteSharing

        return RemoteSharing(self._session)

    @cached_property
    def contracts(self) -> "RemoteContracts":
        """Rules that decide requests."""
        from node.api.remote.sharing import RemoteContracts

        return RemoteContracts(self._session)

    @cached_property
    def studies(self) -> "RemoteStudies":
        """Statistical analysis plans."""
        from node.api.remote.statistics import RemoteStudies

        return RemoteStudies(self._session)

    @cached_property
    def stats(self) -> "RemoteStats":
        """Federated statistics."""
        from node.api.remote.statistics import RemoteStats

        return RemoteStats(self._session)

    @cached_property
    def jobs(self) -> "RemoteJobs":
        """Training jobs."""
        from node.api.remote.training import RemoteJobs

        return RemoteJobs(self._session)

    @cached_property
    def models(self) -> "RemoteModels":
        """Trained models."""
        from node.api.remote.training import RemoteModels

        return RemoteModels(self._session)

    @cached_property
    def model_cards(self) -> "RemoteModelCards":
        """Verifiable model cards."""
        from node.api.remote.training import RemoteModelCards

        return RemoteModelCards(self._session)

    @cached_property
    def programs(self) -> "RemotePrograms":
        """The programs of jobs."""
        from node.api.remote.training import RemotePrograms

        return RemotePrograms(self._session)

    @cached_property
    def tasks(self) -> "RemoteTasks":
        """Programs that run over many items."""
        from node.api.remote.compute import RemoteTasks

        return RemoteTasks(self._session)

    @cached_property
    def resources(self) -> "RemoteResources":
        """Compute offers and leases."""
        from node.api.remote.compute import RemoteResources

        return RemoteResources(self._session)

    @cached_property
    def privacy(self) -> "RemotePrivacy":
        """What a job would charge to a privacy budget."""
        from node.api.remote.training import RemotePrivacy

        return RemotePrivacy(self._session)

    @cached_property
    def linkages(self) -> "RemoteLinkages":
        """Finding the persons that two members share."""
        from node.api.remote.linkages import RemoteLinkages

        return RemoteLinkages(self._session)

    @cached_property
    def approvals(self) -> "RemoteApprovals":
        """What waits for a second approver."""
        from node.api.remote.oversight import RemoteApprovals

        return RemoteApprovals(self._session)

    @cached_property
    def permits(self) -> "RemotePermits":
        """Who may use the member's data now."""
        from node.api.remote.oversight import RemotePermits

        return RemotePermits(self._session)

    @cached_property
    def audit(self) -> "RemoteAudit":
        """The audit trail."""
        from node.api.remote.oversight import RemoteAudit

        return RemoteAudit(self._session)

    @cached_property
    def ledger(self) -> "RemoteLedger":
        """The statements of agreements."""
        from node.api.remote.oversight import RemoteLedger

        return RemoteLedger(self._session)


def _no_daemon(_folder: Path) -> NoReturn:
    raise NeedsServer("the daemon")
