"""The lineage stays cheap for shared sources and repeated joins."""

from node.core.permits import Journal
from node.core.permits.lineage import Ancestor, Derivation, Step

ROOT = bytes(32)


def join(data, *sources, root=ROOT):
    return Derivation(str(data), Step.JOIN, tuple(Ancestor(str(source), root, None) for source in sources), root=root)


def test_upstream_lists_a_shared_source_once():
    lineage = Journal(join(number, number - 1, number - 2) for number in range(2, 2_001)).lineage

    assert [int(source.data) for source in lineage.upstream("2000", ROOT)] == list(reversed(range(2_000)))


def test_upstream_ends_in_a_cycle():
    lineage = Journal([join("a", "b"), join("b", "a")]).lineage

    assert [source.data for source in lineage.upstream("a", ROOT)] == ["b", "a"]


def test_rebuilds_add_ancestors_but_no_origins():
    lineage = Journal(join("c", "a", "b", root=bytes([number]) * 32) for number in (1, 1, 2, 2)).lineage

    assert [source.data for source in lineage.ancestors("c")] == ["a", "b", "a", "b"]
    assert [source.data for source in lineage.origins("c")] == ["a", "b"]
