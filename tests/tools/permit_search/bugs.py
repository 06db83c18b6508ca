"""Checks of the gate without which the search must find a leak."""

from node.core.permits import gate
from tests.tools.mutation import mutants
from tests.tools.permit_search.analyses import Studies
from tests.tools.permit_search.sharing import Sharing

BUGS = {
    "stop": (Sharing, "journal.stop(name) is not None", 4),
    "recipient": (Sharing, "recipient.org not in permit.orgs", 7),
    "pinned-key": (Sharing, "recipient.key is None or", 1),
    "key-release": (Sharing, "None in key_releases", 2),
    "agreement": (Sharing, "(refusal := why_ended(journal, required", 6),
    "quota": (Studies, "yield (Charge(quota_account", 2),
    "epsilon": (Studies, "yield (Charge(privacy_account", 2),
}
"""The theme that finds each, how the check's source begins, and the seed to try first."""


def without(check):
    """A context in which the gate lacks the check."""
    removals = [mutant for mutant in mutants(gate) if mutant.name.endswith(("and False", "yield from ()"))]
    (mutant,) = [mutant for mutant in removals if mutant.name.partition(": ")[2].startswith(check)]
    return mutant.applied()
