"""Checks of the gate and of a version's status without which the search must find a leak."""

from node.app.consent.datasets import status
from node.core.permits import gate
from tests.tools.mutation import mutants
from tests.tools.permit_search.analyses import Studies
from tests.tools.permit_search.lineage import Lineage
from tests.tools.permit_search.sharing import Sharing

BUGS = {
    "stop": (Sharing, "journal.stop(name) is not None", 4),
    "recipient": (Sharing, "recipient.org not in permit.orgs", 7),
    "pinned-key": (Sharing, "recipient.key is None or", 1),
    "key-release": (Sharing, "None in key_releases", 2),
    "agreement": (Sharing, "(refusal := why_ended(journal, required", 6),
    "quota": (Studies, "yield (Charge(quota_account", 2),
    "epsilon": (Studies, "yield (Charge(privacy_account", 2),
    "status": (Lineage, "not use.status.is_usable", 7),
    "deleted": (Lineage, "root is not None and version is None", 7),
    "retired": (Lineage, "root is not None and (name := retiring_data_set", 6),
    "paused": (Lineage, "(reason := next(self._pauses", 9),
    "source-budget": (Lineage, "action not in _LOCAL and self.has_budget", 11),
}
"""The theme that finds each, how the check's source begins, and the seed to try first."""


def without(check):
    """A context in which the daemon lacks the check."""
    candidates = [*mutants(gate), *mutants(status)]
    removals = [mutant for mutant in candidates if mutant.name.endswith(("and False", "yield from ()"))]
    (mutant,) = [mutant for mutant in removals if mutant.name.partition(": ")[2].startswith(check)]
    return mutant.applied()
