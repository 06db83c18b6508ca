"""The number of rows in a cohort."""

from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Procedure, Result, Size, Steps


class CountProcedure(Procedure):
    """Adds nothing to the counts that every result has."""

    @property
    def sizes(self) -> tuple[Size, ...]:
        return ()

    @property
    def sums_max(self) -> int:
        return 0

    def check_site(self, frame: Frame, *, own_cells: bool) -> None:
        """The rules on cohorts are all that a count needs."""

    def steps(self) -> Steps[Result]:
        yield from ()
        return {}
