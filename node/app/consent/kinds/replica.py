"""The permit of a replica."""

from collections.abc import Iterable, Iterator, Mapping

from node.app.consent.entries.shown import ReplicaTerms, Shown
from node.app.consent.kinds.interface import Unilateral
from node.app.consent.kinds.method import Call, Method, Publishes, TakesBack, Target
from node.base.codec import decode
from node.base.types import Digest
from node.core.permits import Entry, Kind, Name, Permit
from node.ledger.contracts import replicas
from node.ledger.state import Readable


class Replica(Unilateral):
    """An encrypted copy at another member."""

    def methods(self) -> Mapping[str, Method]:
        return {
            "replicas.replicate": Method(Publishes.DECISION, "encrypted-replica-requested", permits=_requested),
            "replicas.release": Method(
                Publishes.DECISION,
                "encrypted-replica-released",
                takes_back=TakesBack(
                    "release of the replica of {data} at {holder}",
                    _names,
                    "Its holder still stores it.",
                    target=Target(Kind.REPLICA, "replicas"),
                ),
            ),
            "replicas.hold": Method(Publishes.NOTHING),
            "replicas.drop": Method(Publishes.NOTHING),
        }

    def ended(self, shown: Shown, permit: Permit) -> Iterable[Entry]:
        return ()  # The ledger deletes its record, which `endings` notices.

    def withdrawal(self, state: Readable, permit: Permit, why: str) -> Call | None:
        replica = decode(ReplicaTerms, permit.terms).call
        return replicas.NAME, "release", replicas.Release(replica.data, replica.version, replica.holder)

    def unconfirmed(self, shown: Shown) -> Iterable[Permit]:
        return shown.missing(shown.replicas())


def _requested(after: Shown, id_: Digest, call: replicas.Replicate) -> Iterator[Entry]:
    yield after.replica(call)


def _names(shown: Shown, call: replicas.Release) -> Iterator[Name]:
    yield Name.of(Kind.REPLICA, call.data, call.version, call.holder)
