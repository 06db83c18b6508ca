"""The calls that take consent back, and the files in `DIR/withdrawals/` that keep each until the ledger has it.

Commands write these files themselves while the daemon is stopped, so the daemon lists them before it uses a consent.
"""

import os
import re
import time
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, Final, Self

from node.app.consent.entries.shown import Shown
from node.app.consent.kinds.method import Call, TakesBack
from node.app.consent.kinds.registry import method_of
from node.app.consent.kinds.remains import LASTING
from node.app.folder.settings import Folder
from node.app.text.words import word
from node.base.codec import decode, encode
from node.base.crypto import digest
from node.base.messages import Message
from node.core.permits import Permit, Stop, gate
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.edge.storage.files import sync_folder
from node.ledger.audit import payload_of

_SUFFIX: Final = ".call"

ENDS_NOTHING: Final = "ends-no-approval"


@dataclass(frozen=True, slots=True)
class Withdrawal:
    """A contract call that takes consent back."""

    contract: str
    method: str
    payload: bytes

    @classmethod
    def of(cls, call: Call) -> Self:
        """Encode a call whose method takes consent back."""
        contract, method, payload = call
        return cls(contract, method, encode(payload))

    @property
    def call(self) -> Any:
        """The decoded payload."""
        return payload_of(self.contract, self.method, self.payload)

    @property
    def declared(self) -> TakesBack:
        """What its kind of permit says about the method."""
        takes_back = method_of(self.contract, self.method).takes_back
        assert takes_back is not None, f"{self.contract}.{self.method} must declare what it takes back"
        return takes_back

    @property
    def title(self) -> str:
        """Such as `withdrawal from study 5be1c0de`."""
        template = self.declared.title
        fields = {}
        # A message's field has a plain name, so `{rules.name}` becomes `{name}`.
        for path in re.findall(r"{([\w.]+)}", template):
            name = path.rpartition(".")[2]
            value = attrgetter(path)(self.call)
            fields[name] = value.hex()[:8] if isinstance(value, bytes) else value
            template = template.replace(f"{{{path}}}", f"{{{name}}}")
        return Message.of(template, **fields)

    def pending_notes(self, *, has_effect: bool) -> tuple[str, ...]:
        """What to tell the operator while the ledger doesn't have the call."""
        if not has_effect:
            warning = Message.finding(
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
        return tuple(filter(None, (note, word(self.declared.remains))))

    @property
    def final_notes(self) -> tuple[str, ...]:
        """What the others can still do although the ledger has the call."""
        remains = self.declared.remains
        return (word(remains),) if remains in LASTING else ()


def withdrawal_of(contract: str, method: str, payload: bytes) -> Withdrawal | None:
    """The call as a `Withdrawal`; None if it is malformed or takes no consent back."""
    takes_back = method_of(contract, method).takes_back
    if takes_back is None:
        return None
    call = payload_of(contract, method, payload)
    if call is None or not takes_back.applies(call):
        return None
    return Withdrawal(contract, method, payload)


def stops_of(shown: Shown, withdrawal: Withdrawal, *, repeats: bool = False) -> list[Stop | Permit]:
    """The entries for a withdrawal. They only restrict: the one permit among them can be a first budget.

    With `repeats`, stopped names get another stop, which ends any new approval of them that is in progress.
    """
    call = withdrawal.call
    reason = getattr(call, "why", "") or withdrawal.title
    names = dict.fromkeys(withdrawal.declared.stops(shown, call))
    stops = [Stop(name, reason) for name in names if repeats or shown.journal.stop(name) is None]
    return [*stops, *withdrawal.declared.limits(shown, call, reason)]


def missed_permits(shown: Shown, withdrawal: Withdrawal, now_ms: int) -> tuple[str, ...]:
    """A warning for a withdrawal that ends no permit. People choose it from the ledger's lists, which may be forged."""
    target = withdrawal.declared.target
    if target is None:
        return ()
    journal = shown.journal
    permits = journal.permits(target.kind)
    in_force = [permit.name for permit in permits if gate.why_ended(journal, permit.name, now_ms) is None]
    named = list(withdrawal.declared.stops(shown, withdrawal.call))
    if target.has_versions:
        is_missed = not set(named).intersection(in_force)
    else:
        # The first name has the subject that was given, which can be a job or a query.
        is_missed = all(journal.last(name) is None for name in named if name.subject == named[0].subject)
    if not (is_missed and in_force):
        return ()
    listed = ", ".join(name.id[:8] for name in in_force)
    text = "This ends none of your approvals. These {permits} can still use your data: {ids}."
    return (Message.note(ENDS_NOTHING, text, permits=target.plural, ids=listed),)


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
