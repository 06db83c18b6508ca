"""The calls from a client to the daemon. See docs/internals/extending.md#adding-a-call-to-the-daemon.

A client makes one with `await client.call(Calls.NAME, ...)`. The daemon validates the arguments against the annotations
here, and runs its backend's method of the same name. mypy checks both ends.
"""

from typing import Any, Protocol

from node.edge.rpc.compute_shapes import LeaseLoad
from node.edge.rpc.data_shapes import Arrival
from node.edge.rpc.declaration import CALL_TIMEOUT_S, call
from node.edge.rpc.inbox_shapes import InboxEntry
from node.edge.rpc.purge_shapes import Purge
from node.edge.rpc.types import Outcome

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


class Calls(Protocol):
    """Arguments are JSON values, bytes or dataclasses of those. A result is a JSON document or an `Outcome`."""

    @call(RESTORE_TIMEOUT_S, rpc="RestoreModel")
    async def restore_model(self, job: bytes, training_round: int) -> str:
        """Fetch a training round's model from others if it is not here. Returns its path."""
        ...

    @call(rpc="RemoveModel")
    async def remove_model(self, job: bytes, training_round: int) -> str:
        """Delete a training round's model from this member's folder. Returns where it was."""
        ...

    @call(PURGE_TIMEOUT_S, rpc="Purge")
    async def purge(self, id_: bytes, *, dry_run: bool, confirmed: str) -> Purge:
        """List the files of an ended job or study, and delete them unless running work needs them."""
        ...

    @call(APPROVE_TIMEOUT_S, rpc="FetchJobFile")
    async def fetch_job_file(self, job: bytes, sha256: bytes) -> None:
        """Download a file that the job's proposer shares."""
        ...

    @call(FETCH_TIMEOUT_S)
    async def review_grants(self, job: bytes, data_set: str, basis: bytes) -> list[str]:
        """The warnings about approving a job with fetched rows. Refuses if their grants don't allow it."""
        ...

    @call(rpc="Recover")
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

    @call(DEVICES_TIMEOUT_S, rpc="CheckDevices")
    async def check_devices(self, trains: bool) -> dict[str, Any]:
        """Find the device that jobs get. With `trains`, also test each GPU."""
        ...

    @call(SANDBOX_TIMEOUT_S, rpc="SandboxFailure")
    async def sandbox_failure(self) -> dict[str, str] | None:
        """Test the program sandbox: None if it works, or else `reason` and `fix`."""
        ...

    @call(PRESENT_TIMEOUT_S, rpc="TakeKeys")
    async def take_keys(self, passphrase: str) -> list[str]:
        """Open new key files in the member's folder and return their names."""
        ...

    @call(PRESENT_TIMEOUT_S, rpc="Present")
    async def present(self, card: bytes, endorsement: bytes) -> Outcome:
        """Publish a newer card. For this member's own card, wait until its node key is in force."""
        ...

    @call(FETCH_TIMEOUT_S, rpc="FetchData")
    async def fetch_data(self, data: str, basis: bytes, version: int) -> Arrival:
        """Start or continue to fetch a version of another member's data set. Returns the state of the fetch."""
        ...

    @call(rpc="Arrivals")
    async def arrivals(self) -> list[Arrival]:
        """Completed, running and stopped downloads of other members' data sets."""
        ...

    @call()
    async def lease_loads(self) -> dict[str, LeaseLoad]:
        """Ask the providers what this member's leases use now. A lease is missing if its provider doesn't answer."""
        ...

    @call(VOTES_WAIT_S + CALL_TIMEOUT_S)
    async def support_together(self, payloads: list[bytes]) -> list[dict[str, Any]]:
        """Vote for several motions in one block. Returns the fields of each `Outcome`, with a hexadecimal id."""
        ...

    @call()
    async def inbox(self) -> list[InboxEntry]:
        """What waits for a person at this member, whatever their role."""
        ...
