"""R agrees with the model of each kind of query."""

import pytest

from tests.tools.query_examples import EXAMPLES, echo_request, recording_server, scope_of

SCOPE = 'cohort = "adults", subset = age >= 65, spend = "10%", dry_run = TRUE, again = TRUE'


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda example: example.query.kind)
async def test_r_asks_for_the_model(rscript, example):
    script = f"library(lepton); study <- connect(); result <- {example.r.replace('...', SCOPE)}"

    with recording_server() as (url, requests):
        await rscript("-e", script, LEPTON_REMOTE=url, LEPTON_TOKEN="secret")

    queries = [(method, body) for method, body in requests if method.startswith("stats.")]
    assert await echo_request(*queries[-1]) == (example.query, scope_of(example.query.kind))
