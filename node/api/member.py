"""One member, as its operator and its programs see it."""

from collections.abc import Callable
from functools import cached_property
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, cast

from node.api.session import Question, Session, go_on, warn
from node.api.shapes import Card, Status
from node.app.folder.settings import Folder
from node.edge.storage import read_card, readable_card
from node.operator import OperatorClient, Outcome

if TYPE_CHECKING:
    from node.api.agreements import Agreements
    from node.api.contracts import Contracts
    from node.api.data import Data
    from node.api.jobs import Jobs
    from node.api.keys import Keys
    from node.api.ledger import Ledger
    from node.api.models import Models
    from node.api.network import Network
    from node.api.programs import Programs
    from node.api.requests import Requests
    from node.api.resources import Resources
    from node.api.schemas import Schemas
    from node.api.sharing import Sharing
    from node.api.tasks import Tasks


class Member:
    """A connection to the member in `folder`, whose daemon must run. It can do what the command line does.

    ::

        async with Member("cleveland") as member:
            proposed = await member.jobs.propose("job.toml")
            await member.jobs.approve(proposed.id, "data/train.csv")

    Every method that publishes something returns its transaction's `Outcome`, once that is in a block, and raises
    `NotAccepted` if the other members refused it. All errors derive from `ExplainedError` or are `OSError`s.
    """

    def __init__(
        self,
        folder: Path | str,
        *,
        confirm: Callable[[Question], None] = go_on,
        say: Callable[[str], None] = warn,
        passphrase: Callable[[], str] | None = None,
        connect: Callable[[Path], OperatorClient] = OperatorClient,
    ) -> None:
        """`confirm` is called before a method publishes or deletes something, and raises an exception to prevent it.

        `say` is called with remarks for the operator; by default they are Python warnings. `passphrase` returns that of
        the member's keys, for calls that open them, if node.toml names no `passphrase_file`. `connect` makes the
        connection to the daemon.
        """
        self._session = Session(Path(folder), confirm, say, passphrase, connect)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """End the connection, if there is one."""
        await self._session.close()

    async def status(self) -> Status:
        """The state of the member's daemon: its ledger, its peers, its training."""
        return cast(Status, await self._session.client.status())

    async def card(self) -> Card:
        """What introduces this organisation to others: its public keys and addresses. The daemon need not run."""
        return cast(Card, readable_card(read_card(Folder(self._session.folder).card)))

    async def recover(self) -> dict[str, int]:
        """Let a member that lost its vote log vote again at once. Read `lepton recover --help` first."""
        return await self._session.client.recover()

    async def halt(self, height: int | None = None, *, off: bool = False) -> dict[str, Any]:
        """Halt the member at a height, as for an upgrade, or end the halt. With neither, only say how it stands."""
        return await self._session.client.halt(height, off=off)

    async def submit(self, contract: str, method: str, call: Any) -> Outcome:
        """Call a contract that has no methods here, as one that was added. `call` is the method's dataclass."""
        return await self._session.submit(contract, method, call)

    async def read(self, topic: str, **arguments: Any) -> Any:
        """What the daemon says of a topic that has no methods here: one of `node/app/daemon/queries`."""
        return await self._session.client.read(topic, **arguments)

    # Each topic is imported when it is first used: a command needs one of them, and some load much.

    @cached_property
    def jobs(self) -> "Jobs":
        """Training jobs."""
        from node.api.jobs import Jobs

        return Jobs(self._session)

    @cached_property
    def data(self) -> "Data":
        """Data sets: the own vault, and what the network registered."""
        from node.api.data import Data

        return Data(self._session)

    @cached_property
    def sharing(self) -> "Sharing":
        """Data sets on their way between members: permissions, fetches and encrypted copies."""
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
    def network(self) -> "Network":
        """The members of the network, and motions on who belongs to it."""
        from node.api.network import Network

        return Network(self._session)

    @cached_property
    def models(self) -> "Models":
        """Models that jobs made."""
        from node.api.models import Models

        return Models(self._session)

    @cached_property
    def schemas(self) -> "Schemas":
        """What the columns of data sets are."""
        from node.api.schemas import Schemas

        return Schemas(self._session)

    @cached_property
    def contracts(self) -> "Contracts":
        """Organisations' own rules for who may use their data."""
        from node.api.contracts import Contracts

        return Contracts(self._session)

    @cached_property
    def programs(self) -> "Programs":
        """PyTorch programs that jobs bring."""
        from node.api.programs import Programs

        return Programs(self._session)

    @cached_property
    def ledger(self) -> "Ledger":
        """This member's copy of the ledger. The daemon need not run."""
        from node.api.ledger import Ledger

        return Ledger(self._session)

    @cached_property
    def keys(self) -> "Keys":
        """This member's keys and addresses."""
        from node.api.keys import Keys

        return Keys(self._session)

    @cached_property
    def tasks(self) -> "Tasks":
        """Programs that run for many items, wherever there is room."""
        from node.api.tasks import Tasks

        return Tasks(self._session)

    @cached_property
    def resources(self) -> "Resources":
        """Machines that members lend to each other."""
        from node.api.resources import Resources

        return Resources(self._session)
