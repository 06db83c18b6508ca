"""What is on its way into the vault and what is kept for others: remembered, and read from the disk by the next one."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from node.base.types import Digest
from node.edge.storage import write_atomically
from node.edge.vault import Copies, Copy, Download, Downloads, Envelopes, VaultError
from node.edge.vault.downloads import DOWNLOADS_MAX, ENVELOPES_MAX

WRITE = partial(write_atomically, mode=0o600)


def arrival(number, **given):
    return Download(Digest(number.to_bytes(2, "big") * 16), Digest(b"\x02" * 32), "bob/rows", number, "", **given)


def test_arrivals_are_those_that_the_disk_has(tmp_path):
    arrivals = Downloads(tmp_path, WRITE)
    for number in (3, 1, 2):
        arrivals.keep(arrival(number))
    arrivals.keep(arrival(2, stopped="revoked"))
    arrivals.forget(arrival(3).fetch)

    assert arrivals.all() == [arrival(1), arrival(2, stopped="revoked")]
    assert Downloads(tmp_path, WRITE).all() == arrivals.all()


def test_an_arrival_that_cannot_be_read_is_left_out(tmp_path):
    arrivals = Downloads(tmp_path, WRITE)
    arrivals.keep(arrival(1))
    arrivals.keep(arrival(2))
    next(tmp_path.rglob(f"{arrival(1).fetch.hex()}.arrival")).write_bytes(b"torn")

    assert Downloads(tmp_path, WRITE).all() == [arrival(2)]


def test_what_the_disk_refuses_is_on_no_list(tmp_path):
    def refuse(path, content):
        raise OSError("full")

    arrivals, copies = Downloads(tmp_path, refuse), Copies(tmp_path, refuse)
    with pytest.raises(OSError, match="full"):
        arrivals.keep(arrival(1))
    with pytest.raises(OSError, match="full"):
        copies.keep(Copy("bob/rows", 1, (), b""))

    assert arrivals.all() == []
    assert copies.all() == []


def test_a_new_one_takes_the_place_of_the_oldest_that_was_stopped_and_left_nothing(tmp_path):
    arrivals = Downloads(tmp_path, WRITE)
    for number in range(DOWNLOADS_MAX):
        arrivals.keep(arrival(number, stopped="revoked"))
    # Its chunks are still to be deleted.
    arrivals.keep_digests(arrival(0).fetch, [Digest(bytes(32))])

    arrivals.keep(arrival(DOWNLOADS_MAX))

    kept = [found.version for found in Downloads(tmp_path, WRITE).all()]
    assert sorted(kept) == [0, *range(2, DOWNLOADS_MAX + 1)]


def test_too_many_are_refused_and_one_may_still_change(tmp_path):
    arrivals = Downloads(tmp_path, lambda path, content: None)
    for number in range(DOWNLOADS_MAX):
        arrivals.keep(arrival(number))
    arrivals.keep(arrival(7, envelope=b"key"))

    with pytest.raises(VaultError, match="wait"):
        arrivals.keep(arrival(DOWNLOADS_MAX))


def test_copies_are_those_that_the_disk_has(tmp_path):
    copies = Copies(tmp_path, WRITE)
    for version in (2, 1, 3):
        copies.keep(Copy("bob/rows", version, (Digest(b"\x01" * 32),), b"sealed"))
    copies.delete("bob/rows", 3)

    assert copies.all() == [("bob/rows", 1), ("bob/rows", 2)]
    assert Copies(tmp_path, WRITE).all() == copies.all()


def test_copies_come_while_others_go(tmp_path):
    copies, shared = Copies(tmp_path, lambda path, content: path.write_bytes(content)), Digest(b"\x01" * 32)

    def store(data, versions):
        for version in versions:
            copies.begin(data, version)
            copies.place(data, version).put(shared, b"chunk")
            copies.keep(Copy(data, version, (shared,), b"sealed"))

    store("bob/old", range(1, 20))
    with ThreadPoolExecutor(1) as pool:
        coming = pool.submit(store, "bob/new", range(1, 200))
        for version in range(1, 20):
            copies.delete("bob/old", version)
        coming.result()

    assert list((tmp_path / "replicas" / "sets" / "bob" / "old").iterdir()) == []
    assert copies.all() == [("bob/new", version) for version in range(1, 200)]
    assert {copies.place(*key).get(shared, 5) for key in copies.all()} == {b"chunk"}


@pytest.mark.tier("ci")
def test_envelopes_do_not_grow_without_end_and_the_newest_stay(tmp_path):
    envelopes = Envelopes(tmp_path, lambda path, content: path.write_bytes(content) and None)
    bases = [Digest(number.to_bytes(32, "big")) for number in range(ENVELOPES_MAX + 20)]

    for basis in bases:
        envelopes.keep(basis, 1, b"sealed")

    assert len(list((tmp_path / "envelopes").iterdir())) == ENVELOPES_MAX
    assert envelopes.get(bases[0], 1) is None
    assert envelopes.get(bases[-1], 1) == b"sealed"
