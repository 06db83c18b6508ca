"""How large a proposal may be: small after trouble, larger again when all is well, never beyond the chain's limit."""

from node.engine.proposal_size import LIMIT_INITIAL, LIMIT_MIN, ProposalSize

MOST = 1_000


def test_full_blocks_of_one_round_let_the_next_grow_up_to_the_chains_limit():
    pace = ProposalSize(MOST)
    sizes = []
    for _ in range(4):
        sizes.append(pace.transactions_max(0))
        pace.decided(0, sizes[-1])

    assert sizes == [LIMIT_INITIAL, 2 * LIMIT_INITIAL, MOST, MOST]


def test_blocks_that_were_not_full_say_nothing_about_larger_ones():
    pace = ProposalSize(MOST)

    pace.decided(0, LIMIT_INITIAL - 1)

    assert pace.transactions_max(0) == LIMIT_INITIAL


def test_more_than_one_round_makes_the_next_blocks_much_smaller_but_not_nothing():
    pace = ProposalSize(MOST)
    sizes = []
    for _ in range(4):
        pace.decided(1, 10)
        sizes.append(pace.transactions_max(0))

    assert sizes == [64, LIMIT_MIN, LIMIT_MIN, LIMIT_MIN]


def test_later_rounds_of_one_height_carry_less():
    pace = ProposalSize(MOST)

    assert [pace.transactions_max(round_) for round_ in (0, 1, 2, 1 << 40)] == [LIMIT_INITIAL, 64, LIMIT_MIN, LIMIT_MIN]


def test_the_chains_own_limit_may_be_below_the_least():
    pace = ProposalSize(5)

    pace.decided(3, 5)

    assert pace.transactions_max(9) == 5
