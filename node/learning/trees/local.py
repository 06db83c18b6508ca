"""Trains trees in one process, with the arithmetic of a federated job."""

from collections.abc import Callable, Sequence

from node.learning.spec.forest import Forest
from node.learning.spec.preprocessing import Preprocessing
from node.learning.trees.boosting import Boosting, Progress
from node.learning.trees.site import Site
from node.learning.trees.table import Table


def train_locally(
    preprocessing: Preprocessing,
    tables: Sequence[Table],
    start: Forest | None = None,
    progress: Callable[[Progress], object] | None = None,
) -> Forest:
    """Return the forest that members with these tables would train. Raises `LearnerError`.

    `progress` is called before each sum.
    """
    boosting, sites = Boosting(preprocessing, start), [Site(preprocessing, table) for table in tables]
    state: bytes | Forest = boosting.initial()
    while isinstance(state, bytes):
        if progress is not None:
            progress(boosting.progress(state))
        total = sites[0].contribute(state)
        for site in sites[1:]:
            total += site.contribute(state)
        state = boosting.advance(state, total)
    return state
