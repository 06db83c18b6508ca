"""Proving a checkpoint's ancestors. tests/members/test_checkpoints.py has whole members."""

from dataclasses import replace

import pytest

from node.base.types import CertifiedHeader
from node.ledger.ancestry import Ancestry, verify_descent
from node.ledger.errors import Untrusted
from node.ledger.light_client import build_path
from node.ledger.system import set_history
from tests.tools.society import Society


@pytest.fixture(scope="module")
def society():
    made = Society(["ada"])
    made.blocks(2)
    made.join("bob")
    made.blocks(3)
    return made


def header(society, height):
    return society.certified[height - 1].block.header


def test_headers_prove_each_ancestor_down_to_the_genesis(society):
    top = society.height - 1
    ancestry = Ancestry(header(society, top))
    assert ancestry.excludes(header(society, 1)), "it is not proven yet"

    ancestry.extend(header(society, height) for height in range(top - 1, 0, -1))

    assert ancestry.digest_at(0) == society.founding.genesis.body.digest
    for height in range(1, top + 1):
        assert not ancestry.excludes(header(society, height))
        assert ancestry.excludes(replace(header(society, height), time_ms=1))
    assert not ancestry.excludes(header(society, top + 1))


def test_false_header_keeps_the_ancestors_before_it(society):
    ancestry = Ancestry(header(society, 5))

    with pytest.raises(Untrusted, match="height 3"):
        ancestry.extend([header(society, 4), replace(header(society, 3), time_ms=1), header(society, 2)])

    assert (ancestry.lowest, ancestry.digest_at(3)) == (3, header(society, 3).digest)


def test_path_descends_from_each_block_only_with_its_next_members(society):
    def certified_header(height):
        return CertifiedHeader(header(society, height), society.certified[height - 1].certificate)

    path = build_path(set_history(society.state), certified_header, society.height)
    sets = {header(society, height).members for height in range(1, society.height + 1)}
    assert len(sets) == 2

    for height in range(1, society.height):
        following = header(society, height).next_members
        verify_descent(path, height, following)
        (other,) = sets - {following}
        with pytest.raises(Untrusted, match="other members"):
            verify_descent(path, height, other)
