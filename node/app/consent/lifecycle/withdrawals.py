"""The calls that take consent back, and the files in `DIR/withdrawals/` that keep each until the ledger has it.

Commands write these files themselves while the daemon is stopped, so the daemon lists them before it uses a consent.
"""

import os
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from node.app.consent.entries.access_rules import grants_nothing
from node.app.consent.entries.shown import Shown
from node.app.consent.entries.stops import barred, family_names, grants_to, requested_budget, study_names, tightened
from node.app.folder.settings import Folder
from node.base.codec import decode, encode
from node.base.crypto import digest
from node.base.messages import Message
from node.base.types import data_owner
from node.core.permits import Kind, Name, Permit, Stop, gate
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.edge.storage.files import sync_folder
from node.ledger.audit import payload_of
from node.ledger.contracts import access, privacy, rules, training

_OUTLAST_MEMBERSHIP: Final = (Kind.MEMBER, Kind.BUDGET, Kind.PROGRAM, Kind.OMISSION)
_TARGETS: Final = {
    ("access", "revoke"): (Kind.GRANT, "grants"),
    ("agreements", "withdraw"): (Kind.AGREEMENT, "agreements"),
    ("linkages", "stop"): (Kind.LINKAGE, "linkages"),
    ("replicas", "release"): (Kind.REPLICA, "replicas"),
    ("studies", "withdraw"): (Kind.STUDY, "studies"),
    ("training", "leave"): (Kind.JOB, "jobs"),
}
"""The kind of permit that each withdrawal is meant to end."""
_SUFFIX: Final = ".call"


class _Kind(NamedTuple):
    title: str
    """A format string over the call's fields."""
    remains: str = ""
    """What the other members can still do until the ledger has the call."""


_ROUND = "The others can still finish a round that already has this member's update, and earlier models keep it."
_SUMS = "The others can still finish a query that already has this member's last sums, and they keep earlier results."
_REPLICAS = "Members that store a replica still serve it to a recipient that has the key. Nothing sent is recalled."
_AMENDED = "A version that it amends stays active, unless all owners have already approved the amendment."
_BUDGET = "If a job or query is running, a round that already has this member's update can still finish."
_KINDS: Final = {
    ("access", "cancel"): _Kind("cancellation of request {request}", _BUDGET),
    ("access", "refuse"): _Kind("refusal of request {request}"),
    ("access", "revoke"): _Kind("revocation of grant {request}", _REPLICAS),
    ("agreements", "withdraw"): _Kind("withdrawal from agreement {agreement}", _REPLICAS),
    ("linkages", "refuse"): _Kind("refusal of linkage {linkage}"),
    ("linkages", "stop"): _Kind("stop of linkage {linkage}", "The other member keeps what it has already learned."),
    ("membership", "leave"): _Kind("departure from the network", _ROUND),
    ("privacy", "set-budget"): _Kind("change of the privacy budget of {data}", _BUDGET),
    ("privacy", "set-person-budget"): _Kind("change of the privacy budget of {budget.data}", _BUDGET),
    ("privacy", "withhold-key"): _Kind("withholding of the key of {data} from {recipient}", _REPLICAS),
    ("replicas", "release"): _Kind("release of the replica of {data} at {holder}", "Its holder still stores it."),
    ("resources", "release"): _Kind("release of lease {lease}"),
    ("rules", "upgrade"): _Kind("closing of access contract {rules.name}"),
    ("sharing", "unauthorize"): _Kind("revocation of {recipient}'s access to {data}", _REPLICAS),
    ("studies", "refuse"): _Kind("refusal of study {study}", _AMENDED),
    ("studies", "withdraw"): _Kind("withdrawal from study {study}", _SUMS),
    ("tasks", "stop"): _Kind("stop of task {task}", "The others still run the items whose inputs they have."),
    ("training", "leave"): _Kind("withdrawal from job {job}", _ROUND),
    ("training", "refuse"): _Kind("refusal of job or query {job}"),
    ("training", "stop"): _Kind("stop of job {job}", _ROUND),
    ("training", "withdraw"): _Kind("withdrawal of job {job}"),
}


@dataclass(frozen=True, slots=True)
class Withdrawal:
    """A contract call that takes consent back."""

    contract: str
    method: str
    payload: bytes

    @property
    def title(self) -> str:
        """Such as `withdrawal from study 5be1c0de`."""
        call = payload_of(self.contract, self.method, self.payload)
        fields = {name: getattr(call, name) for name in call.__dataclass_fields__}
        short = {name: value.hex()[:8] if isinstance(value, bytes) else value for name, value in fields.items()}
        return _KINDS[self.contract, self.method].title.format(**short)

    @property
    def is_budget(self) -> bool:
        """Whether it sets a privacy budget, which may also be higher than before."""
        return self.method.endswith("-budget")

    @property
    def is_proposers(self) -> bool:
        """Whether it ends a job for everyone, which only the job's proposer can."""
        return self.contract == "training" and self.method in ("withdraw", "stop")

    @property
    def is_conditional(self) -> bool:
        """Whether it says more than no, so that it must change nothing if the ledger reports a mistake."""
        return self.is_proposers or self.contract == "membership"

    def pending_notes(self, *, has_effect: bool) -> tuple[str, ...]:
        """What to tell the operator while the ledger doesn't have the call."""
        if not has_effect:
            warning = Message.warning(
                "nothing-to-withdraw",
                "this member's copy of the ledger has nothing that the {title} takes back, so check the names "
                "and ids. It is stored anyway, in case that copy is out of date.",
                title=self.title,
            )
            return (warning,)
        note = Message.of(
            "The {title} is in force at this member, but not on the ledger yet. The daemon submits it until it "
            "is, also after a restart, and `{lepton status}` lists it until then.",
            title=self.title,
        )
        return tuple(filter(None, (note, _KINDS[self.contract, self.method].remains)))

    @property
    def final_notes(self) -> tuple[str, ...]:
        """What the others can still do although the ledger has the call."""
        remains = _KINDS[self.contract, self.method].remains
        return (remains,) if remains in (_ROUND, _SUMS) else ()


def withdrawal_of(contract: str, method: str, payload: bytes) -> Withdrawal | None:
    """The call as a `Withdrawal`; None if it is malformed or takes no consent back."""
    call = payload_of(contract, method, payload) if (contract, method) in _KINDS else None
    if call is None:
        return None
    if isinstance(call, rules.Upgrade) and not (call.from_height == 0 and grants_nothing(call.rules)):
        return None
    return Withdrawal(contract, method, payload)


@dataclass(frozen=True, slots=True)
class Stored:
    """The content of a withdrawal's file."""

    withdrawal: Withdrawal
    time_ms: int


class WithdrawalFiles:
    """One member's pending withdrawals. Methods raise `OSError`."""

    def __init__(self, folder: Folder) -> None:
        self.directory = folder.withdrawals

    def add(self, withdrawal: Withdrawal) -> None:
        """Store a withdrawal durably."""
        make_private_folder(self.directory)
        sync_folder(self.directory.parent)
        content = encode(Stored(withdrawal, time.time_ns() // 1_000_000))
        write_atomically(self.directory / _name(withdrawal), content, mode=PRIVATE_MODE)

    def remove(self, withdrawal: Withdrawal) -> None:
        """Forget a withdrawal that the ledger has answered."""
        (self.directory / _name(withdrawal)).unlink(missing_ok=True)
        sync_folder(self.directory)

    def has(self, withdrawal: Withdrawal) -> bool:
        """Whether a withdrawal still waits for the ledger's answer."""
        return _name(withdrawal) in self.names()

    def names(self) -> frozenset[str]:
        """The names of the files. A name determines its call."""
        try:
            return frozenset(name for name in os.listdir(self.directory) if name.endswith(_SUFFIX))
        except FileNotFoundError:
            return frozenset()

    def read(self, name: str) -> Stored:
        """Raises `ValueError` if the file is damaged."""
        stored = decode(Stored, (self.directory / name).read_bytes())
        call = stored.withdrawal
        if _name(call) != name or withdrawal_of(call.contract, call.method, call.payload) is None:
            raise ValueError("its content does not match its name")
        return stored


def _name(withdrawal: Withdrawal) -> str:
    return digest("lepton/withdrawal", encode(withdrawal)).hex() + _SUFFIX


def stops_of(shown: Shown, withdrawal: Withdrawal, *, repeats: bool = False) -> list[Stop | Permit]:
    """The entries for a withdrawal. They only restrict: the one permit among them can be a first budget.

    With `repeats`, stopped names get another stop, which ends any new approval of them that is in progress.
    """
    call = payload_of(withdrawal.contract, withdrawal.method, withdrawal.payload)
    if isinstance(call, privacy.SetBudget | privacy.SetPersonBudget):
        return list(tightened(shown.journal, requested_budget(shown, call), withdrawal.title))
    reason = getattr(call, "why", "") or withdrawal.title
    if (withdrawal.contract, withdrawal.method) == ("training", "stop"):
        return [Stop(Name.of(Kind.JOB, call.job), reason, keeps_results=True)]
    names = dict.fromkeys(_names(shown, withdrawal, call))
    return [Stop(name, reason) for name in names if repeats or shown.journal.stop(name) is None]


def missed_permits(shown: Shown, withdrawal: Withdrawal, now_ms: int) -> tuple[str, ...]:
    """A warning for a withdrawal that ends no permit. People choose it from the ledger's lists, which may be forged."""
    if (target := _TARGETS.get((withdrawal.contract, withdrawal.method))) is None:
        return ()
    kind, plural = target
    journal = shown.journal
    in_force = [each.name for each in journal.permits(kind) if gate.why_ended(journal, each.name, now_ms) is None]
    named = [stop.name for stop in stops_of(shown, withdrawal, repeats=True)]
    if kind is Kind.STUDY:
        is_missed = not set(named).intersection(in_force)
    else:
        # The first name is the one that was given. `training.leave` is also for queries.
        is_missed = journal.last(named[0]) is None and journal.last(Name(Kind.QUERY, named[0].subject)) is None
    if not (is_missed and in_force):
        return ()
    listed = ", ".join(name.id[:8] for name in in_force)
    return (f"This ends none of your approvals. These {plural} can still use your data: {listed}.",)


def _names(shown: Shown, withdrawal: Withdrawal, call: Any) -> Iterator[Name]:
    journal = shown.journal
    match withdrawal.contract, withdrawal.method:
        case "access", "refuse" | "revoke":
            yield from _request_names(shown, call)
        case "sharing", "unauthorize":
            for grant in grants_to(journal, call.data, call.recipient):
                if decode(access.Basis, grant.terms).operation is None:
                    yield grant.name
            yield from barred(journal, call.data, call.recipient)
        case "agreements", "withdraw":
            yield Name.of(Kind.AGREEMENT, call.agreement)
        case "privacy", "withhold-key":
            yield Name.of(Kind.KEY, call.data, call.recipient)
        case "replicas", "release":
            yield Name.of(Kind.REPLICA, call.data, call.version, call.holder)
        case "rules", "upgrade":
            yield from family_names(journal, Kind.RULE, f"{shown.org}/{call.rules.name}")
        case "linkages", _:
            yield Name.of(Kind.LINKAGE, call.linkage)
        case "tasks", "stop":
            yield Name.of(Kind.TASK, call.task)
        case "training", _:
            # Only the ledger says which of the two the id is.
            yield Name.of(Kind.JOB, call.job)
            yield Name.of(Kind.QUERY, call.job)
            if not isinstance(call, training.Leave):
                yield Name.of(Kind.PROPOSAL, call.job)
        case "studies", _:
            yield from study_names(shown, call)
        case "membership", "leave":
            yield from (permit.name for permit in journal.permits() if permit.name.kind not in _OUTLAST_MEMBERSHIP)


def _request_names(shown: Shown, call: access.Refuse | access.Revoke) -> Iterator[Name]:
    name = Name.of(Kind.GRANT, call.request)
    yield name
    if (grant := shown.journal.last(name)) is not None:
        yield from barred(shown.journal, grant.data[0], grant.orgs[0])
    elif isinstance(call, access.Revoke):
        basis = access.basis(shown.state, call.request)
        if basis is not None and data_owner(basis.data) == shown.org:
            yield from barred(shown.journal, basis.data, basis.recipient)
