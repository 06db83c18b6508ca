"""The warnings for a model card's author."""

from dataclasses import replace

import pytest

from node.api.model_cards import agreement_warnings
from node.app.documents.modelcard import read_record
from node.ledger.contracts import access, agreements
from node.ledger.system import head
from tests.tools.model_cards import PURPOSE, Story

DAY_MS = 86_400_000
TRAIN = agreements.Operation.TRAIN


@pytest.mark.parametrize("is_outside", [False, True])
def test_warns_if_the_listed_agreement_did_not_apply(is_outside):
    story = Story()
    owned = story.register("east")
    expires_ms = head(story.society.state).time_ms + DAY_MS
    scope = agreements.Scope(others=("south", "west"))
    terms = agreements.Terms("pilot", ("east", "north"), (owned.data,), (PURPOSE,), (TRAIN,), expires_ms, "", scope)
    agreement = story.call("east", "draft", terms, agreements.NAME)
    story.call("north", "sign", agreements.Sign(agreement), agreements.NAME)
    request = story.call("north", "request", access.Ask(owned.data, PURPOSE, TRAIN, agreement, ""), access.NAME)
    granted = access.GrantTerms((TRAIN,), agreement=None if is_outside else agreement)
    story.call("east", "grant-terms", access.GrantOnTerms(request, granted), access.NAME)
    story.start(used={"north": (replace(owned, basis=request),)}, rounds=1)
    story.train(30)
    story.commit(31)

    warnings = agreement_warnings(story.society.state, read_record(story.society.state, story.id))

    assert len(warnings) == is_outside
    assert all(f"agreement {agreement.hex()[:12]} for east/patients" in warning for warning in warnings)
