"""`Member`, the entry point of the Python client."""

from collections.abc import Callable
from datetime import date
from functools import cached_property
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, cast

from node.api.session import Question, Session, always_confirm, warn
from node.api.shapes import Card, InboxEntry, Purge, Status
from node.app.folder.settings import Folder
from node.edge.rpc import OperatorClient, Outcome
from node.edge.storage import read_card, readable_card

if TYPE_CHECKING:
    from node.api.agreements import Agreements
    from node.api.approvals import Approvals
    from node.api.audit import Audit
    from node.api.contracts import Contracts
    from node.api.data import Data
    from node.api.jobs import Jobs
    from node.api.keys import Keys
    from node.api.ledger import Ledger
    from node.api.linkages import Linkages
    from node.api.model_cards import ModelCards
    from node.api.models import Models
    from node.api.network import Network
    from node.api.permits import Permits
    from node.api.privacy import Privacy
    from node.api.programs import Programs
    from node.api.requests import Requests
    from node.api.resources import Resources
    from node.api.schemas import Schemas
    from node.api.sharing import Sharing
    from node.api.stats import Stats
    from node.api.studies import Studies
    from node.api.tasks import Tasks
    from node.api.users import Users


class Member:
    """A client for one member. Most methods need the member's daemon to be running.

    Methods that publish a transaction wait for its block and return its `Outcome`. They raise `NotAccepted` if it is
    refused or still pending, and `DaemonUnreachable` if the daemon is down. If it may have sent the transaction before
    that, the error is its subclass `OutcomeUnknown`. A method can also lose the daemon after its transaction was
    accepted, and the message then names that. All errors derive from `ExplainedError` or `OSError`.

    Args:
        folder: The member's folder.
        confirm: Called with a `Question` before actions that ask for confirmation on the command line. Raise an
            exception to cancel. By default, everything is confirmed.
        say: Called with notices for the operator. Defaults to issuing Python warnings.
        passphrase: Returns the passphrase for the member's keys. Used if node.toml sets no `passphrase_file`.
        connect: Creates the connection to the daemon.

    Example::

        from lepton import Member

        async with Member("cleveland") as member:
            proposed = await member.jobs.propose("job.toml")
            await member.jobs.approve(proposed.id, "data/train.csv")
    """

    def __init__(
        self,
        folder: Path | str,
        *,
        confirm: Callable[[Question], None] = always_confirm,
        say: Callable[[str], None] = warn,
        passphrase: Callable[[], str] | None = None,
        connect: Callable[[Path], OperatorClient] = OperatorClient,
    ) -> None:
        self._session = Session(Path(folder), confirm, say, passphrase, connect)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connection to the daemon, if it is open."""
        await self._session.close()

    async def status(self) -> Status:
        """Return the daemon's status, including its ledger, peers and training."""
        return await self._session.client.status()

    async def inbox(self) -> list[InboxEntry]:
        """Return everything that waits for a person at this member. Remote users get theirs from `waiting`."""
        return await self._session.client.inbox()

    async def card(self) -> Card:
        """Return this organisation's public keys and addresses. Works without the daemon."""
        return cast(Card, readable_card(read_card(Folder(self._session.folder).card)))

    async def recover(self) -> dict[str, int]:
        """Resume voting immediately after losing the vote log. Read `lepton recover --help` first."""
        return await self._session.client.recover()

    async def confirm_date(self, today: date) -> None:
        """Confirm the clock, so that this member votes after more than 400 days without a block.

        Works without the daemon. Raises `SettingsError` if the clock is more than a day off `today`.
        """
        from node.api.membership.voting import confirm_clock

        await confirm_clock(self._session, today)

    async def confirm_twin_stopped(self) -> None:
        """Confirm that no other daemon uses this member's keys any more. It then resumes as after a restore."""
        from node.api.membership.voting import confirm_twin_stopped

        await confirm_twin_stopped(self._session)

    async def halt(self, height: int | None = None, *, off: bool = False) -> dict[str, Any]:
        """Schedule a halt at `height`, such as for an upgrade, or cancel it with `off`. Returns the halt status."""
        return await self._session.client.halt(height, off=off)

    async def purge(self, subject: str, *, dry_run: bool = False, wait: bool = True) -> Purge:
        """Permanently delete all files of an ended job, study or task, after confirmation. See docs/stopping.md.

        Args:
            subject: The id of the job, study or task, or a unique prefix.
            dry_run: Only return what would be deleted.
            wait: Wait for running work that needs the model. Otherwise, such work raises `InvalidArgument`.
        """
        from node.api.oversight.purging import purge

        return await purge(self._session, subject, dry_run=dry_run, wait=wait)

    async def submit(self, contract: str, method: str, call: Any) -> Outcome:
        """Call any contract method, such as one of a custom contract. `call` is the method's dataclass."""
        return await self._session.submit(contract, method, call)

    async def read(self, topic: str, **arguments: Any) -> Any:
        """Run any ledger query. The source folder `node/app/daemon/queries` lists the topics and their arguments."""
        return await self._session.client.read(topic, **arguments)

    # Imported lazily: a command needs only one of these, and some are slow to load.

    @cached_property
    def jobs(self) -> "Jobs":
        """Training jobs."""
        from node.api.jobs import Jobs

        return Jobs(self._session)

    @cached_property
    def studies(self) -> "Studies":
        """Statistical analysis plans."""
        from node.api.studies import Studies

        return Studies(self._session)

    @cached_property
    def approvals(self) -> "Approvals":
        """What waits for a second approver."""
        from node.api.approvals import Approvals

        return Approvals(self._session)

    @cached_property
    def permits(self) -> "Permits":
        """Who may use this member's data now. Works without the daemon."""
        from node.api.permits import Permits

        return Permits(self._session)

    @cached_property
    def stats(self) -> "Stats":
        """Federated statistics."""
        from node.api.stats import Stats

        return Stats(self._session)

    @cached_property
    def audit(self) -> "Audit":
        """The audit trail."""
        from node.api.audit import Audit

        return Audit(self._session)

    @cached_property
    def data(self) -> "Data":
        """Data sets in the vault and on the ledger."""
        from node.api.data import Data

        return Data(self._session)

    @cached_property
    def sharing(self) -> "Sharing":
        """Authorizations, downloads and encrypted replicas of data sets."""
        from node.api.sharing import Sharing

        return Sharing(self._session)

    @cached_property
    def requests(self) -> "Requests":
        """Requests to use data sets."""
        from node.api.requests import Requests

        return Requests(self._session)

    @cached_property
    def agreements(self) -> "Agreements":
        """Agreements on the use of data."""
        from node.api.agreements import Agreements

        return Agreements(self._session)

    @cached_property
    def linkages(self) -> "Linkages":
        """Finding the persons that two members share."""
        from node.api.linkages import Linkages

        return Linkages(self._session)

    @cached_property
    def privacy(self) -> "Privacy":
        """Privacy budgets of data sets."""
        from node.api.privacy import Privacy

        return Privacy(self._session)

    @cached_property
    def network(self) -> "Network":
        """Membership and motions."""
        from node.api.network import Network

        return Network(self._session)

    @cached_property
    def models(self) -> "Models":
        """Trained models."""
        from node.api.models import Models

        return Models(self._session)

    @cached_property
    def model_cards(self) -> "ModelCards":
        """Verifiable model cards."""
        from node.api.model_cards import ModelCards

        return ModelCards(self._session)

    @cached_property
    def schemas(self) -> "Schemas":
        """Table schemas."""
        from node.api.schemas import Schemas

        return Schemas(self._session)

    @cached_property
    def contracts(self) -> "Contracts":
        """Contracts that decide requests for data."""
        from node.api.contracts import Contracts

        return Contracts(self._session)

    @cached_property
    def programs(self) -> "Programs":
        """Custom programs for jobs and tasks."""
        from node.api.programs import Programs

        return Programs(self._session)

    @cached_property
    def ledger(self) -> "Ledger":
        """This member's copy of the ledger. Works without the daemon."""
        from node.api.ledger import Ledger

        return Ledger(self._session)

    @cached_property
    def keys(self) -> "Keys":
        """This member's keys and addresses."""
        from node.api.keys import Keys

        return Keys(self._session)

    @cached_property
    def users(self) -> "Users":
        """The people who use this member's dashboard and API."""
        from node.api.users import Users

        return Users(self._session)

    @cached_property
    def tasks(self) -> "Tasks":
        """Distributed batch tasks."""
        from node.api.tasks import Tasks

        return Tasks(self._session)

    @cached_property
    def resources(self) -> "Resources":
        """Compute offers and leases."""
        from node.api.resources import Resources

        return Resources(self._session)
