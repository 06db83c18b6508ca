"""What each model family puts on the ledger, trains, prints and rejects does not change.

After an intended change, record again with `LEPTON_RECORD=1`, and review the difference. The Flower app's test is in
tests/external/flower.
"""

import pytest

from tests.members.recordings.scenarios import MEMBERS, record_basics, record_uses
from tests.members.recordings.transcript import transcript

pytestmark = [pytest.mark.cpu_only, pytest.mark.usefixtures("forked_tasks")]


@pytest.mark.parametrize(
    "family", ["tabular", "program", "trees", pytest.param("script", marks=pytest.mark.tier("release"))]
)
async def test_a_job_matches_its_recording(family, request):
    async with transcript(MEMBERS[family], request) as shell:
        await record_basics(shell, family)

    shell.compare(family)


@pytest.mark.tier("release")
@pytest.mark.parametrize("family", ["tabular", "program", "trees", "script"])
async def test_the_uses_of_a_model_match_their_recording(family, request):
    async with transcript(MEMBERS[family], request) as shell:
        await record_uses(shell, family)

    shell.compare(f"{family}-uses")
