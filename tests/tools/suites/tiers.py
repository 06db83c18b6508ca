"""The three tiers. A run of a tier includes the earlier ones.

`@pytest.mark.tier("ci")` sets the tier of a module, a class, a test or a variant, and the innermost marker wins.
Without a marker, the folder decides. A file's text shows which tiers it has, so a run imports only the files that it
needs.
"""

import re
from pathlib import Path

import pytest

QUICK = "quick"
CI = "ci"
RELEASE = "release"
TIERS = (QUICK, CI, RELEASE)

_MARKER = re.compile(r'mark\.tier\("(\w+)"\)')
_MODULE_MARKER = re.compile(r'^pytestmark = (?:\[[^\]]*)?pytest\.mark\.tier\("\w+"\)', re.MULTILINE)


def up_to(last: str) -> tuple[str, ...]:
    """A tier and the earlier ones."""
    return TIERS[: TIERS.index(last) + 1]


def tier_of_test(item: pytest.Item, default: str) -> str:
    """The tier that the test's innermost marker names."""
    # A variant's markers follow those of its function.
    markers = [marker for node in item.listchain() for marker in node.own_markers if marker.name == "tier"]
    if not markers:
        return default
    return markers[-1].args[0]


def tiers_of_file(path: Path, default: str) -> set[str]:
    """The tiers that a file's tests can have, without importing it."""
    text = path.read_text()
    # Helpers such as `tests.tools.variants` mark tests of other files for the release tier.
    tiers = {RELEASE, *_MARKER.findall(text)}
    if not tiers.issubset(TIERS):
        # Every run must collect a file with a misspelt tier, and so report it.
        return set(TIERS)
    if not _MODULE_MARKER.search(text):
        tiers.add(default)
    return tiers
