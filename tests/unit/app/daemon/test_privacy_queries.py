"""The advice when a privacy budget does not allow a job."""

import pytest

from node.app.daemon.queries.privacy import charge_summary
from node.base.ml.accounting import cost_of
from node.edge.rpc import OperatorRefusal
from tests.unit.ledger.contracts.test_privacy import ADA, CID, DATA, Ledger


@pytest.mark.parametrize(
    ("org", "advice"),
    [
        (ADA, r"Ask cid to propose it with a smaller epsilon\. Or raise the budget"),
        (CID, r"Withdraw it \(lepton job withdraw \w{16}\) and .* Or ask ada to raise the budget"),
    ],
)
def test_an_overdraft_gives_commands_and_tells_nobody_to_ask_themselves(org, advice):
    ledger = Ledger(cost_of(4))
    ledger.approve(ADA, ledger.propose(cost_of(3)))
    job = ledger.job(ledger.propose(cost_of(3)))

    with pytest.raises(OperatorRefusal, match=rf"{advice}: lepton privacy budget rows --epsilon [\d.]+$") as refusal:
        charge_summary(ledger.state, job, DATA, org)

    ledger.set(cost_of(float(str(refusal.value).split()[-1])))
    assert charge_summary(ledger.state, job, DATA, org).startswith("This job charges")
