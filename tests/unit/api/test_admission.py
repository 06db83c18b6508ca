"""Admitting an organisation by its name."""

from types import SimpleNamespace

import pytest

from node.api.errors import InvalidArgument
from node.api.network import Network
from node.base.codec import encode
from node.ledger.contracts.membership import Motion, Upgrade


@pytest.mark.parametrize(("org", "error"), [("west", "west has already been admitted"), ("east", "no file or appl")])
async def test_a_name_without_an_application_is_explained(tmp_path, org, error):
    async def query(_):
        members = [{"org": "west", "state": "candidate"}, {"org": "east", "state": "suspended"}]
        # `Support` cannot decode an upgrade.
        upgrade = {"kind": "upgrade", "run_out": False, "support": encode(Upgrade(8), Motion).hex()}
        return {"members": members, "motions": [upgrade]}

    network = Network(SimpleNamespace(folder=tmp_path, client=SimpleNamespace(query=query)))

    with pytest.raises(InvalidArgument, match=error):
        await network.admit(org)
