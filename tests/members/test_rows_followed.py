"""Limits follow the rows into what is derived, exported or attached later."""

import pytest

from node.api import FindingError
from node.base.errors import ExplainedError
from node.core.permits import Refusal
from tests.members import test_task_lenders
from tests.members.test_scopes import BOOK, CARE, book_of_west
from tests.tools.sharing import fetched

AGES = "id,age\n1,40\n2,50\n3,60\n"
BILLS = "id,paid\n1,7\n2,9\n3,4\n"
LATER = "west/later"

write_task = test_task_lenders.write_task


async def joined(book):
    await book.west.data.join("book", "bills", on="id", name="later", label="", purpose=CARE)


async def converted(book):
    await book.west.data.convert("book", name="later")


async def copied(book):
    (file,) = (await book.west.data.extract("book", book.folder / "copy")).files
    await book.west.data.add(file, "later", label="", purpose=CARE)


async def opt_out_after_a_fetch(book):
    await book.add(AGES)
    await book.add(BILLS.replace("1,7\n", ""), "bills")
    await book.by_request()
    await fetched(book.net.cluster["north"], BOOK)
    await book.west.data.exclude("book", column="id", ids=["1"])


@pytest.mark.parametrize("make", [joined, converted, copied])
async def test_what_is_made_after_an_opt_out_shows_who_left(tmp_path, make):
    async with book_of_west(tmp_path) as book:
        await opt_out_after_a_fetch(book)
        await make(book)
        await book.net.cluster.until_height(book.net.west.height)
        request = await book.ask(data=LATER)

        with pytest.raises(FindingError, match="north has fetched version 1 of west/book"):
            await book.west.requests.grant(request.hex())

        await book.settled(book.west.requests.grant(request.hex(), accept=["shows-who-left"]))
        assert (await fetched(book.net.cluster["north"], LATER))["state"] == "here"


async def test_rebuilt_join_waits_for_one_acceptance_and_then_flows(tmp_path):
    async with book_of_west(tmp_path) as book:
        north = book.net.cluster["north"]

        async def next_month(paid):
            await book.add(f"id,paid\n2,{paid}\n3,4\n", "bills")
            await book.west.data.rebuild()
            await book.net.cluster.until_height(book.net.west.height)

        await book.add(AGES)
        await book.add(BILLS, "bills")
        await joined(book)
        await book.net.cluster.until_height(book.net.west.height)
        grant = await book.ask(data=LATER)
        await book.settled(book.west.requests.grant(grant.hex()))
        await fetched(north, LATER)
        await book.west.data.exclude("book", column="id", ids=["1"])

        await next_month(10)
        assert await book.net.refusal(grant, data=LATER, version=3) == Refusal.OTHER_VERSION.value
        assert await book.waiting() == [f"lepton permit confirm {grant.hex()[:12]}"]
        await book.west.permits.confirm(grant.hex(), accept=["shows-who-left"])
        assert (await fetched(north, LATER))["version"] == 3

        await next_month(11)
        assert await book.net.refusal(grant, data=LATER, version=4) is None


async def own_join(book):
    """North joins its copy of west's data set with its own bills."""
    (book.folder / "bills.csv").write_text(BILLS)
    await book.north.data.add(book.folder / "bills.csv", "bills", label="", purpose=CARE)
    await book.north.data.join("bills", BOOK, on="id", name="joined", label="", purpose=CARE)


@pytest.mark.filterwarnings("ignore::UserWarning")
async def test_own_opt_out_does_not_free_a_copy_of_fetched_rows(tmp_path):
    async with book_of_west(tmp_path) as book:
        north = book.north
        await book.add(AGES)
        grant = await book.by_request()
        await fetched(book.net.cluster["north"], BOOK)
        await own_join(book)
        (extract,) = (await north.data.extract("joined", tmp_path / "out")).files
        # The replacements of two copies are copies of each other, too.
        for name in ("copy", "twin"):
            await north.data.add(extract, name, label="", purpose=CARE)
        await book.settled(book.west.requests.revoke(grant.hex(), "ended"))
        await north.data.remove(BOOK, ended=True)

        await north.data.exclude("bills", column="id", ids=["1"], also=["copy", "twin"])

        with pytest.raises(ExplainedError, match="the grant for west/book has ended"):
            await north.data.extract("copy", tmp_path / "freed", version=2)


@pytest.mark.filterwarnings("ignore::UserWarning")
async def test_exports_of_fetched_rows_keep_their_limits(tmp_path, write_task):
    async with book_of_west(tmp_path) as book:
        north = book.north
        await book.add(AGES)
        grant = await book.by_request()
        await fetched(book.net.cluster["north"], BOOK)
        (extract,) = (await north.data.extract(BOOK, tmp_path / "out")).files
        await north.data.convert(BOOK, tmp_path / "converted.parquet")
        await north.data.convert(extract, tmp_path / "again.jsonl")
        await own_join(book)
        await north.data.convert("joined", tmp_path / "joined.csv")
        exports = [extract, *(tmp_path / name for name in ("converted.parquet", "again.jsonl", "joined.csv"))]

        for export in exports:
            with pytest.raises(ExplainedError, match="only their owner may share fetched rows"):
                await north.tasks.run(write_task(f'files = ["{export}"]\nlenders = ["west"]'))
            assert (await north.tasks.run(write_task(f'files = ["{export}"]'))).accepted
        await book.settled(book.west.requests.revoke(grant.hex(), "ended"))
        await north.data.remove(BOOK, ended=True)

        for export in exports:
            with pytest.raises(FindingError, match=r"would be a copy of (west/book|north/joined)"):
                await north.data.add(export, "own", label="", purpose=CARE)
            with pytest.raises(ExplainedError, match=r"one of its files is a copy of (west/book|north/joined)"):
                await north.tasks.run(write_task(f'files = ["{export}"]'))


async def test_audit_of_a_data_set_has_the_tasks_that_got_its_copy(tmp_path, write_task):
    async with book_of_west(tmp_path) as book:
        await book.add(AGES)
        (tmp_path / "ages.csv").write_text(AGES)
        offer = await book.north.resources.offer(tmp_path / "offer.toml", accept=["offer-without-sandbox"])
        await book.net.cluster.until_height(offer.height)
        task = await book.west.tasks.run(write_task('files = ["ages.csv"]\nlenders = ["north"]'))

        trail = await book.west.audit.trail(data="book", since="2020-01-01")

        (entry,) = (entry for entry in trail["entries"] if entry["event"] == "task-proposed")
        assert "files are copies of: west/book; files for: north" in entry["details"]
        assert [(permit["id"], permit["recipients"]) for permit in trail["permits"]] == [(task.id, ["north"])]
