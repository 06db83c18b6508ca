"""Every page format renders the recorded results as its release did.

If this fails, pages that users have handed out no longer verify. Never record a digest again: put the change in a new
format, as docs/internals/reports.md describes.
"""

import pytest

from node.analytics.reports.inputs import PAGE_FORMATS
from tests.tools.report_cases import digest, read_cases, read_digests

pytestmark = pytest.mark.tier("ci")


@pytest.mark.parametrize("page_format", PAGE_FORMATS)
def test_released_output_is_unchanged(page_format):
    expected = {name: digests[page_format - 1] for name, digests in read_digests().items()}

    actual = {case["name"]: digest(case, page_format) for case in read_cases()}

    assert actual == expected
