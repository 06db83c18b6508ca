"""The calls from a client to the daemon. See docs/internals/extending.md#adding-a-call-to-the-daemon.

A client makes one with `await client.call(Calls.NAME, ...)`. The daemon validates the arguments against the annotations
here, and runs its backend's method of the same name. mypy checks both ends.
"""

from collections.abc import Sequence
from typing import Annotated, Any, Protocol

from pydantic import Field

from node.edge.rpc.change_shapes import JobChanges
from node.edge.rpc.compute_shapes import LeaseLoad
from node.edge.rpc.data_shapes import Arrival
from node.edge.rpc.declaration import CALL_TIMEOUT_S, call
from node.edge.rpc.inbox_shapes import InboxEntry
from node.edge.rpc.linkage_shapes import LinkageReview
from node.edge.rpc.purge_shapes import Purge
from node.edge.rpc.shapes import JobSummary, ModelVersion, Status
from node.edge.rpc.study_shapes import QueryResult, StudyReview
from node.edge.rpc.types import Outcome, StudyOptions

APPROVE_TIMEOUT_S = 12 * 3_600.0
"""Approving a job may download gigabytes of weights, and reads all of the data."""
SANDBOX_TIMEOUT_S = 30.0
DEVICES_TIMEOUT_S = 600.0
PRESENT_TIMEOUT_S = 150.0
FETCH_TIMEOUT_S = 90.0
VOTES_WAIT_S = 60.0
PURGE_TIMEOUT_S = 3_600.0
RESTORE_TIMEOUT_S = 3_600.0
"""Allows for a large model over a slow link. The call fails at once if no member has the model."""
TRANSACTIONS_MAX = 256
"""For one `submit_many`."""

type Unsigned = Annotated[int, Field(ge=0, lt=1 << 64)]


class Calls(Protocol):
    """Arguments are JSON values, bytes or dataclasses of those. A result is JSON, bytes, or one or more `Outcome`s."""

    @call()
    def status(self) -> Status:
        """What `lepton status --json` prints."""
        ...

    @call()
    def jobs(self, job: bytes | None) -> list[JobSummary]:
        """The newest training jobs, or the one with this id."""
        ...

    @call()
    def models(self, job: bytes) -> list[ModelVersion]:
        """The models of a job's training rounds, the oldest first. With an empty id, the newest jobs' results."""
        ...

    @call()
    def read(self, topic: str, arguments: dict[str, Any]) -> Any:
        """Read a topic from the ledger."""
        ...

    @call()
    async def submit(self, contract: str, method: str, payload: bytes, wait_s: float | None) -> Outcome:
        """Sign and send a transaction; wait up to `wait_s` for its block."""
        ...

    @call()
    async def submit_many(
        self, calls: Annotated[Sequence[tuple[str, str, bytes]], Field(max_length=TRANSACTIONS_MAX)]
    ) -> list[Outcome]:
        """Sign and send transactions (contract, method, payload), without waiting for a block."""
        ...

    @call(APPROVE_TIMEOUT_S)
    async def approve(
        self,
        job: bytes,
        data: str,
        data_set: str,
        basis: bytes,
        accept_range: tuple[str, ...],
        read_as: tuple[str, ...],
        unit: str,
        environment: str,
        site_arguments: tuple[str, ...],
    ) -> Outcome:
        """Check a file or a data set against the job, approve the job with it, and wait for the block."""
        ...

    @call()
    async def halt(self, height: Unsigned | None) -> dict[str, Any]:
        """Halt after the block of this height; None ends the halt."""
        ...

    @call()
    def halting(self) -> dict[str, Any]:
        """The height at which this member halts, if any, and whether it has halted."""
        ...

    @call()
    def card(self) -> bytes:
        """This organisation's newest card on the ledger; empty if it was never admitted."""
        ...

    @call(RESTORE_TIMEOUT_S)
    async def restore_model(self, job: bytes, training_round: int) -> str:
        """Fetch a training round's model from others if it is not here. Returns its path."""
        ...

    @call()
    async def remove_model(self, job: bytes, training_round: int) -> str:
        """Delete a training round's model from this member's folder. Returns where it was."""
        ...

    @call(PURGE_TIMEOUT_S)
    async def purge(self, id_: bytes, *, dry_run: bool, confirmed: str) -> Purge:
        """List the files of an ended job or study, and delete them unless running work needs them."""
        ...

    @call(APPROVE_TIMEOUT_S)
    async def fetch_job_file(self, job: bytes, sha256: bytes) -> None:
        """Download a file that the job's proposer shares."""
        ...

    @call(APPROVE_TIMEOUT_S)
    async def abandon_job(self, job: bytes) -> Outcome:
        """End a tree job that is stopping without a model, and wait for the block."""
        ...

    @call(RESTORE_TIMEOUT_S)
    async def job_changes(self, job: bytes) -> JobChanges:
        """How a continued job differs from the one that this member approved. It may have to hash large models."""
        ...

    @call(FETCH_TIMEOUT_S)
    async def review_grants(self, job: bytes, data_set: str, basis: bytes) -> list[str]:
        """The warnings about approving a job with fetched rows. Refuses if their grants don't allow it."""
        ...

    @call()
    async def recover(self) -> dict[str, Any]:
        """Let a member that lost its vote log vote again."""
        ...

    @call()
    async def reload_confirmed_date(self) -> None:
        """Apply the date that the operator has confirmed in the member's folder."""
        ...

    @call()
    async def confirm_twin_stopped(self) -> None:
        """Let a member that has seen another daemon with its key resume."""
        ...

    @call(DEVICES_TIMEOUT_S)
    async def check_devices(self, trains: bool) -> dict[str, Any]:
        """Find the device that jobs get. With `trains`, also test each GPU."""
        ...

    @call(SANDBOX_TIMEOUT_S)
    async def sandbox_failure(self) -> dict[str, str] | None:
        """Test the program sandbox: None if it works, or else `reason` and `fix`."""
        ...

    @call(PRESENT_TIMEOUT_S)
    async def take_keys(self, passphrase: str) -> list[str]:
        """Open new key files in the member's folder and return their names."""
        ...

    @call(PRESENT_TIMEOUT_S)
    async def present(self, card: bytes, endorsement: bytes) -> Outcome:
        """Publish a newer card. For this member's own card, wait until its node key is in force."""
        ...

    @call(FETCH_TIMEOUT_S)
    async def fetch_data(self, data: str, basis: bytes, version: Unsigned) -> Arrival:
        """Start or continue to fetch a version of another member's data set. Returns the state of the fetch."""
        ...

    @call()
    async def arrivals(self) -> list[Arrival]:
        """Completed, running and stopped downloads of other members' data sets."""
        ...

    @call()
    async def lease_loads(self) -> dict[str, LeaseLoad]:
        """Ask the providers what this member's leases use now. A lease is missing if its provider doesn't answer."""
        ...

    @call(VOTES_WAIT_S + CALL_TIMEOUT_S)
    async def support_together(self, payloads: list[bytes]) -> list[Outcome]:
        """Vote for several motions in one block."""
        ...

    @call()
    async def inbox(self) -> list[InboxEntry]:
        """What waits for a person at this member, whatever their role."""
        ...


class StudyCalls(Protocol):
    """The calls for studies and queries."""

    @call(APPROVE_TIMEOUT_S, prefix="studies.")
    async def review(self, study: bytes, options: StudyOptions) -> StudyReview:
        """Check data against a study's plan."""
        ...

    @call(APPROVE_TIMEOUT_S, prefix="studies.")
    async def approve(self, study: bytes, options: StudyOptions) -> Outcome:
        """Check data against a study's plan, approve the study with it, and wait for the block."""
        ...

    @call(PRESENT_TIMEOUT_S, prefix="studies.")
    async def approve_query(self, query: bytes) -> Outcome:
        """Check a query, approve it, and wait for the block."""
        ...

    @call(FETCH_TIMEOUT_S, prefix="studies.")
    async def result(self, query: bytes) -> QueryResult:
        """The final state of a query."""
        ...


class LinkageCalls(Protocol):
    """The calls for linkages. The daemon validates the JSON objects; see `linkage_shapes.py`."""

    @call(APPROVE_TIMEOUT_S, prefix="linkages.")
    async def review(self, linkage: bytes, proposal: dict[str, Any], options: dict[str, Any]) -> LinkageReview:
        """Check data against the terms of a linkage or, without its id, of the proposal."""
        ...

    @call(APPROVE_TIMEOUT_S, prefix="linkages.")
    async def propose(self, proposal: dict[str, Any], options: dict[str, Any]) -> Outcome:
        """Check data, propose a linkage, approve it, and wait for the blocks."""
        ...

    @call(APPROVE_TIMEOUT_S, prefix="linkages.")
    async def approve(self, linkage: bytes, options: dict[str, Any]) -> Outcome:
        """Check data, approve a linkage with it, and wait for the block."""
        ...
