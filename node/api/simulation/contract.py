"""The training contract on state in memory. It decides the weights, each round's scale, the best model and the end."""

from collections.abc import Sequence
from typing import Any, Final

from node.api.simulation.request import SimulationError
from node.base.codec import decode
from node.base.ports import Writes
from node.base.types import ZERO_DIGEST, Digest, Height, Member, MemberSet, OrgId, Parameters, PublicKey
from node.ledger.contracts import training
from node.ledger.contracts.contract import Context, Frame, Rejected, View
from node.ledger.contracts.training import CONTRACT, TRAINING, JobView
from node.ledger.memory import MemoryState
from node.ledger.overlay import Overlay
from node.ledger.protocol import LATEST, entries

JOB: Final = Digest(bytes([1]) * 32)


class TrainingContract:
    """Executes calls without blocks or signatures. It holds one job, with the id `JOB`."""

    def __init__(self, orgs: Sequence[OrgId], method: str, proposal: bytes) -> None:
        members = MemberSet(tuple(Member(org, PublicKey(bytes(32))) for org in orgs))
        self._frame = Frame(
            chain=ZERO_DIGEST,
            height=Height(1),
            time_ms=1,
            members=members,
            next_members=members,
            parameters=Parameters(),
            verify=lambda *_: False,
        )
        self._state = MemoryState()
        self._state.apply(Writes(entries(LATEST), ()))
        self.call(orgs[0], method, decode(TRAINING.methods[method].payload, proposal))

    def call(self, org: OrgId, method: str, payload: Any) -> None:
        """Call a method as this member. Raises `SimulationError` if the contract rejects it."""
        overlay = Overlay(self._state)
        try:
            TRAINING.methods[method].run(Context(overlay, CONTRACT, self._frame, org=org, transaction=JOB), payload)
        except Rejected as rejection:
            raise SimulationError(f"a network would reject this job: {rejection.reason}") from rejection
        self._state.apply(Writes(tuple(overlay.changes()), ()))

    def job(self) -> JobView:
        """The job's current state."""
        job = training.job(View(self._state, CONTRACT), JOB)
        assert job is not None, "it was proposed"
        return job
