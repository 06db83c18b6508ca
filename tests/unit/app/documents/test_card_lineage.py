"""A continued job's card claims only the protections that all of its earlier jobs had."""

import math
from dataclasses import replace

import pytest

from node.app.documents.modelcard import ModelCardError, verify_card
from node.app.documents.modelcard import file as cards
from node.app.documents.proven_page import pack
from node.base.codec import decode, encode
from node.base.ml.accounting import cost_of
from node.base.types import Genesis
from node.ledger.audit.excerpt import prove_query
from node.ledger.audit.job_record import read_earlier_job
from node.ledger.contracts import training as t
from node.testing.signing import verify_hash
from tests.tools.model_cards import ORGS, RECIPE, Story
from tests.unit.app.documents.test_modelcard import CARDS, Page

pytestmark = pytest.mark.tier("ci")

SECURE = t.Aggregation(secure=True, max_update_billionths=10**9)
ROBUST = t.Aggregation(rule=t.Rule.TRIMMED_MEAN, max_byzantine=1)
PRIVATE = {"aggregation": SECURE, "epsilon": 1}


def run(story, parent=None, *, epsilon=None, file=None, **terms):
    """Run a job of one round, and return the digest of its model."""
    recipe = RECIPE | {"held_out": False}
    if parent is not None:
        recipe["start"] = {"sha256": parent, "values": 3}
    if epsilon is not None:
        recipe["privacy"] = {"epsilon": epsilon, "rounds": 1}
    story.start(recipe, cost=epsilon and cost_of(epsilon, 1e-5), rounds=1, **terms)
    story.train(file=file or story.id)
    return story.job.result.model.hex()


def chain(*jobs, parent=None):
    story, ids = Story(), []
    for terms in jobs:
        parent = run(story, parent, **terms)
        ids.append(story.id)
    return story, ids


@pytest.fixture
def verify(tmp_path):
    def check(story, card):
        (tmp_path / "card.html").write_text(card)
        return verify_card(tmp_path / "card.html", story.genesis, None, verify_hash)

    return check


def written_by_hand(story, version, earlier):
    """The card of an author who chooses its format and its earlier jobs."""

    def read(ledger):
        return cards.read_record(ledger, story.id, version), [read_earlier_job(ledger, id_) for id_ in earlier]

    excerpt = prove_query(story.society.state, story, read)
    embedded = cards.Embedded(story.id, excerpt, b"")
    if version == cards.LINEAGE_FORMAT:
        embedded = cards.EmbeddedLineage(story.id, excerpt, b"", b"", earlier)
    return cards._render(story.genesis, embedded, pack(encode(embedded)), version, verify_hash)[-1]


def gaussian_delta(epsilon, mu):
    """Balle and Wang 2018, theorem 8."""

    def cdf(x):
        return math.erfc(-x / math.sqrt(2)) / 2

    return cdf(mu / 2 - epsilon / mu) - math.exp(epsilon) * cdf(-mu / 2 - epsilon / mu)


def test_protections_that_the_grandparent_lacked_are_not_claimed(verify):
    story, (grandparent, *_) = chain({}, PRIVATE, PRIVATE)

    card = story.card()

    text = Page(card).text
    assert (
        text.count(f"Not throughout. This job had it, but these earlier jobs lacked it: {grandparent.hex()[:16]}") == 2
    )
    assert "On." not in text
    assert "for all 3 jobs" not in text
    assert "for this job" not in text
    assert verify(story, card).warnings == ()


def test_a_robust_job_does_not_make_its_parent_robust():
    story, _ = chain({}, {"aggregation": ROBUST})

    assert "Not throughout" in Page(story.card()).text


def test_epsilon_covers_all_jobs_and_the_smallest_sum_counts(verify):
    story, _ = chain(PRIVATE, PRIVATE | {"minimum": 4})

    card = story.card()

    text = Page(card).text
    epsilon = float(text.partition("Together they spent at most ε = ")[2].split()[0])
    mu = math.sqrt(2 * cost_of(1, 1e-5) / 1e6)
    assert gaussian_delta(epsilon, mu) <= 1e-5 < gaussian_delta(epsilon * 0.98, mu)
    assert "only sums of at least 3" in text
    assert verify(story, card).warnings == ()


def test_masked_trees_do_not_hide_the_unmasked_ones_before_them(verify):
    story, recipe = Story(), {"label": "readmitted", "columns": RECIPE["columns"], "model": {"kind": "trees"}}
    for count in (2, 4):
        story.orgs = ORGS[:count]
        story.start(recipe, aggregation=t.exact_options(count).aggregation, exact=b"bins", minimum=count)
        story.train(file=story.id, finish=True)
        recipe = recipe | {"start": {"sha256": story.job.result.model.hex(), "values": 3}}

    card = story.card()

    assert Page(card).text.count("Not throughout") == 1
    assert verify(story, card).is_trees


def test_a_starting_model_of_unknown_origin_gets_no_claim():
    story, _ = chain(PRIVATE, parent="ab" * 32)

    assert Page(story.card()).text.count("Not proven throughout") == 2


def test_an_author_gains_nothing_by_omitting_or_replacing_an_earlier_job(verify):
    story, (_, parent) = chain({}, PRIVATE)
    model = story.job.result.model.hex()
    run(story, **PRIVATE)
    unrelated = story.id
    run(story, model, **PRIVATE)

    truncated = written_by_hand(story, cards.LINEAGE_FORMAT, (parent,))
    old_format = written_by_hand(story, cards.PLAIN_FORMAT, ())

    assert Page(truncated).text.count("Not proven throughout") == 2
    assert "Do not rely on Protections" in verify(story, old_format).warnings[0]
    with pytest.raises(cards.Unprovable, match="does not continue"):
        written_by_hand(story, cards.LINEAGE_FORMAT, (unrelated,))
    with pytest.raises(ModelCardError):
        verify(story, story.card().replace("Not throughout.", "On."))


@pytest.mark.parametrize("order", [(PRIVATE, {}), ({}, PRIVATE)], ids=["decoy first", "decoy last"])
def test_a_private_job_that_reports_another_jobs_model_proves_no_privacy(order, verify):
    story, ids = Story(), []
    for terms in order:
        model = run(story, file=b"model", **terms)
        ids.append(story.id)
    run(story, model, **PRIVATE)

    honest = story.card()
    forged = written_by_hand(story, cards.LINEAGE_FORMAT, (ids[order.index(PRIVATE)],))

    assert Page(honest).text.count("Not throughout") == 2
    assert verify(story, honest).warnings == ()
    assert Page(forged).text.count("only their participants' word") == 2
    assert "Earlier jobs Declared by members" in Page(forged).text


@pytest.mark.parametrize("count", [1, 2])
def test_a_decoy_that_most_participants_did_not_run_gives_no_claim(count, verify):
    story = Story()
    model = run(story, file=b"model")
    story.orgs = ORGS[:count]
    run(story, file=b"model", epsilon=1, aggregation=replace(SECURE, secure=False), minimum=count)
    decoy = story.id
    story.orgs = ORGS
    run(story, model, **PRIVATE)

    forged = written_by_hand(story, cards.LINEAGE_FORMAT, (decoy,))

    text = Page(forged).text
    assert "Not proven throughout. This job had it. At most half" in text
    assert "On in all" not in text
    assert "for all 2 jobs" not in text
    assert verify(story, forged).job == story.id.hex()


def test_a_newcomer_does_not_cost_a_card_its_claims():
    story = Story()
    story.orgs = ORGS[:3]
    model = run(story, **PRIVATE)
    story.orgs = ORGS
    run(story, model, **PRIVATE)

    assert Page(story.card()).text.count("On in all 2 jobs") == 2


def test_cards_of_format_7_verify_forever():
    """After a release, never regenerate this card."""
    genesis = decode(Genesis, bytes.fromhex((CARDS / "continued.genesis.hex").read_text()))

    assert verify_card(CARDS / "continued.html", genesis, verify=verify_hash).warnings == ()
