"""Grants and fetches as `data list` shows them."""

from node.app.daemon.queries import read
from node.base.types import Digest, OrgId
from node.cli.datasets.access import show_grants
from node.ledger.contracts.access import Ask, Cancel, Fetch, Grant, Refuse, Revoke, Seal
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.sharing import Authorize, Register, Unauthorize
from tests.tools.society import Society

DATA = "ada/rows"


def test_every_grant_and_fetch_is_listed_also_after_the_grant_has_ended(capsys):
    society = Society(["ada", "bob", "cid"])

    def call(org, method, payload, contract="access"):
        receipt = society.call(org, method, payload, contract=contract)
        assert receipt.accepted, receipt.reason
        return receipt.transaction

    call("ada", "register", Register("rows", Digest(bytes(32))), "sharing")
    asked = {one.name.lower(): call("bob", "request", Ask(DATA, "tests", one, None, "")) for one in Operation}
    for name in ("download", "train", "statistics"):
        call("ada", "grant", Grant(asked[name]))
    call("ada", "refuse", Refuse(asked["compute"], "no"))
    for name in ("download", "download", "train"):
        call("bob", "fetch", Fetch(asked[name], 1))
    call("ada", "seal", Seal(asked["download"], 1, Digest(bytes(32))))
    call("ada", "revoke", Revoke(asked["download"], "over"))
    call("bob", "cancel", Cancel(asked["train"]))
    call("cid", "fetch", Fetch(call("ada", "authorize", Authorize(DATA, OrgId("cid")), "sharing"), 1))
    call("ada", "unauthorize", Unauthorize(DATA, OrgId("cid")), "sharing")

    grants = read("grants", society.state, {"org": "ada"})
    (data,) = read("sharing", society.state, {})
    show_grants([{**data, "grants": grants}])

    lines = [line for line in capsys.readouterr().out.splitlines() if line.startswith("│")]
    rows = [[cell.strip() for cell in line.strip("│").split("│")] for line in lines]
    assert [row[2:] for row in rows[:4]] == [
        ["bob", "download", "revoked", "key prepared: version 1", "2"],
        ["bob", "statistics", "granted", "stay with the owner", "0"],
        ["bob", "train", "cancelled", "key not released", "1"],
        ["cid", "any", "revoked", "key not released", "1"],
    ]
    assert rows[4:] == [[DATA, "bob", "3", "3"], [DATA, "cid", "0", "1"]]
    assert read("grants", society.state, {"org": "cid"}) == grants[3:]
