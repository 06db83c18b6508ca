"""What a work engine reports about the cluster that runs its items."""

from dataclasses import dataclass

from node.base.work import Resources


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterCapacity(Resources):
    """The total capacity of a cluster. An item cannot use all of it, because it runs on one worker."""

    workers: int
    item_max: Resources
    """The size of the smallest worker, since any item may run on any worker."""
