"""R agrees with the model of each kind of query."""

import subprocess

import pytest

from tests.external.r.conftest import r_environment
from tests.tools.query_examples import EXAMPLES, echo_request, recording_server, scope_of

SCOPE = 'cohort = "adults", subset = age >= 65, spend = "10%", dry_run = TRUE, again = TRUE'


@pytest.fixture(scope="module")
def connections(library, tmp_path_factory):
    """The requests of each example. They share one R process, and each has a connection of its own."""
    folder = tmp_path_factory.mktemp("kinds")
    calls = [example.r.replace("...", SCOPE) for example in EXAMPLES]
    lines = [f"local({{ study <- connect(); result <- {call} }})" for call in calls]
    (folder / "kinds.R").write_text("\n".join(["library(lepton)", *lines, ""]))

    with recording_server() as (url, requests):
        environment = r_environment(library, folder, LEPTON_REMOTE=url, LEPTON_TOKEN="secret")
        subprocess.run(["Rscript", "--vanilla", "kinds.R"], cwd=folder, env=environment, check=True)

    connections = []
    for method, body in requests:
        if method == "member.whoami":
            connections.append([])
        connections[-1].append((method, body))
    assert len(connections) == len(EXAMPLES)
    return connections


@pytest.mark.parametrize("at", range(len(EXAMPLES)), ids=[example.query.kind for example in EXAMPLES])
async def test_r_asks_for_the_model(connections, at):
    query = EXAMPLES[at].query

    queries = [(method, body) for method, body in connections[at] if method.startswith("stats.")]

    assert await echo_request(*queries[-1]) == (query, scope_of(query.kind))
