"""Admitting an organisation by its name."""

from types import SimpleNamespace

import pytest

from node.api.errors import InvalidArgument
from node.api.network import Network


@pytest.mark.parametrize(("org", "error"), [("west", "west has already been admitted"), ("east", "no file or appl")])
async def test_a_name_without_an_application_is_explained(tmp_path, org, error):
    async def query(_):
        members = [{"org": "west", "state": "candidate"}, {"org": "east", "state": "suspended"}]
        return {"members": members, "motions": []}

    network = Network(SimpleNamespace(folder=tmp_path, client=SimpleNamespace(query=query)))

    with pytest.raises(InvalidArgument, match=error):
        await network.admit(org)
