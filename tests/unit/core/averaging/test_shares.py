"""Shamir shares of the masks' seeds: dealing, proofs, what is revealed, and reconstruction."""

from dataclasses import replace
from itertools import combinations

import pytest

from node.base.ports import BadChunk
from node.core.averaging.sum import shamir
from node.core.averaging.sum.shares import UnmaskError, reveal, revealed_seeds, verify_dealt
from tests.tools.secure_round import Participants, secret


@pytest.fixture
def group():
    return Participants((1, 1, 1, 1, 1), threshold=3)


def element(number):
    return number.to_bytes(32, "little")


def test_shares_are_the_values_of_the_polynomial_from_one_on():
    # 2 x^2 - x + 5
    assert shamir.split(element(5), [element(2), element(shamir.PRIME - 1)], 3) == [*map(element, (6, 11, 20))]


def test_any_threshold_of_shares_gives_the_seed_and_fewer_do_not(group):
    shares = {x: group.tables["a"][x][0] for x in range(1, 6)}

    for count, is_enough in ((2, False), (3, True), (5, True)):
        for xs in combinations(shares, count):
            assert (shamir.reconstruct({x: shares[x] for x in xs}) == group.seeds["a"]["a"]) is is_enough


def test_pairs_agree_on_their_seed_and_all_other_seeds_differ(group):
    later = Participants((1, 1, 1, 1, 1), training_round=2)

    assert all(group.seeds[a][b] == group.seeds[b][a] for a, b in combinations(group.orgs, 2))
    assert len({seed for each in (group, later) for seeds in each.seeds.values() for seed in seeds.values()}) == 30


def test_each_seed_has_its_own_coefficients(group):
    """With shared coefficients, a holder that learns the self seed could subtract it from its other shares."""
    row, seeds = group.tables["a"][2], group.seeds["a"].values()

    offsets = {
        (int.from_bytes(share, "little") - int.from_bytes(seed, "little")) % shamir.PRIME
        for share, seed in zip(row, seeds, strict=True)
    }

    assert len(offsets) == 5


def test_only_self_seeds_of_contributors_and_their_seeds_with_others_are_revealed(group):
    seeds = group.recovery("abd", "abd").seeds()

    assert seeds == {org: {peer: group.seeds[org][peer] for peer in (org, "c", "e")} for org in "abd"}
    assert revealed_seeds("c", group.orgs, "abd") == ()


def test_recovery_waits_for_a_threshold_of_distinct_holders(group):
    assert group.recovery("abcd", "abba").lacking == tuple("abcd")
    assert group.recovery("abcd", "abd").lacking == ()


def test_a_holder_accepts_only_its_own_row_under_the_dealers_root(group):
    dealing = group.dealing("a")
    dealt = dealing.shares_for("b")
    changed = (secret("other"), *dealt.shares.values[1:])
    verify_dealt(group.round, "a", "b", dealing.root, dealt)

    for dealer, wrong in (
        ("a", dealing.shares_for("c")),
        ("c", dealt),  # c copied the commitment of a
        ("a", replace(dealt, shares=replace(dealt.shares, values=changed))),
        ("a", replace(dealt, hashes=replace(dealt.hashes, values=changed))),
        ("a", replace(dealt, shares=replace(dealt.shares, values=()))),
    ):
        with pytest.raises(BadChunk):
            verify_dealt(group.round, dealer, "b", dealing.root, wrong)


@pytest.mark.parametrize("earlier", ["", "d"])
def test_a_holder_cannot_reveal_forged_or_misplaced_shares(group, earlier):
    recovery = group.recovery("abcd", earlier)
    honest = reveal(group.round, "abcd", "a", group.dealing("a").shares_for("b"))
    first, second = honest.shares.cells

    for wrong in (
        reveal(group.round, "abcd", "a", group.dealing("a").shares_for("c")),
        replace(honest, dealer="e"),
        replace(honest, dealer="b"),
        replace(honest, hashes=honest.shares),
        replace(honest, shares=replace(honest.shares, cells=(first,))),
        replace(honest, shares=replace(honest.shares, cells=(second, first))),
        replace(honest, shares=replace(honest.shares, cells=(replace(first, value=secret("other")), second))),
    ):
        with pytest.raises(BadChunk):
            recovery.add("b", wrong)


def test_inconsistent_shares_name_the_dealer_and_never_give_a_wrong_seed(group):
    group.tables["c"][group.round.row_of("a")][2] = secret("off the polynomial")

    for holders in combinations(group.orgs, 3):
        recovery = group.recovery(group.orgs, holders)
        if "a" in holders:
            with pytest.raises(UnmaskError, match="c dealt inconsistent shares"):
                recovery.seeds()
        else:
            assert recovery.seeds()["c"] == {"c": group.seeds["c"]["c"]}
