"""The recordings of a Flower app. See tests/members/recordings."""

import warnings

import pytest

# Flower, and the version of Typer that it requires, use deprecated functions of their dependencies.
with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
    from tests.members.recordings.scenarios import MEMBERS, record_basics, record_uses
    from tests.members.recordings.transcript import transcript

pytestmark = [
    pytest.mark.tier("release"),
    pytest.mark.cpu_only,
    pytest.mark.filterwarnings("ignore::DeprecationWarning"),
]


async def test_a_job_matches_its_recording(request):
    async with transcript(MEMBERS["flower"], request) as shell:
        await record_basics(shell, "flower")

    shell.compare("flower")


async def test_the_uses_of_a_model_match_their_recording(request):
    async with transcript(MEMBERS["flower"], request) as shell:
        await record_uses(shell, "flower")

    shell.compare("flower-uses")
