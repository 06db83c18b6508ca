"""A permit covers only what its approver saw, however it was given, and whatever the recipient or the ledger claims."""

import json
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from node.api import DaemonRefused, FindingError, InvalidArgument
from node.app.consent.datasets.inspection import uninspected
from node.app.consent.entries import declines
from node.app.consent.entries.scopes import scopes_of
from node.app.consent.lifecycle.store import journal_of
from node.core.permits import Kind, Name, Refusal
from node.edge.rpc import AWAITS_SECOND, OperatorRefusal
from node.ledger.contracts import access, rules, sharing
from node.ledger.contracts.contract import view
from tests.tools.forged_sharing import owner, rule_set
from tests.tools.sharing import fetched, held_vault, use_held_keys
from tests.tools.tracking import RECIPE
from tests.tools.variants import sample

BOOK, CARE = "west/book", "direct care"
NAMED = "age,ill,name\n40,1,Smith\n50,0,Jones\n"
PLAIN = "age,ill\n40,1\n50,0\n"
INDEXED = ",age,ill\n90210,40,1\n90217,50,0\n"
OUTSIDE = Refusal.OTHER_VERSION.value
OTHER_PURPOSE = ["purpose-differs"]


class Book:
    """West's data set, which north wants."""

    def __init__(self, net, west, north, folder):
        self.net = net
        self.west = west
        self.north = north
        self.folder = folder

    async def settled(self, call):
        outcome = await call
        await self.net.cluster.until_height(outcome.height)
        return outcome.transaction

    async def add(self, rows, name="book", purpose=CARE):
        (self.folder / "new.csv").write_text(rows)
        await self.settled(self.west.data.add(self.folder / "new.csv", name, label="", purpose=purpose))

    async def ask(self, purpose=CARE, data=BOOK):
        return await self.settled(self.north.requests.ask(data, purpose=purpose, operation="download"))

    async def by_request(self):
        request = await self.ask()
        await self.settled(self.west.requests.grant(request.hex()))
        return request

    async def by_authorization(self):
        return await self.settled(self.west.sharing.authorize("book", "north", accept=OTHER_PURPOSE))

    async def agreement(self, purpose=CARE, **options):
        terms = {"parties": ["north"], "data": ["book"], "purposes": [purpose], "operations": ["download"]}
        agreement = await self.settled(self.west.agreements.draft("Pact", **terms, until="2099-12-31", **options))
        await self.settled(self.north.agreements.sign(agreement.hex()))
        return agreement

    async def by_signature(self):
        agreement = await self.agreement(recipients=["north"])
        return await self.settled(self.west.agreements.sign(agreement.hex(), grant=True))

    async def deploy(self, condition):
        await self.net.decide("rules", "deploy", rules.Deploy(replace(rule_set(condition), data=("book",))))

    async def by_rule(self):
        await self.deploy("true")
        return await self.ask()

    async def served(self, grant):
        """The versions that a recipient gets if it ignores the ledger's refusals."""
        newest = sharing.data_set(view(self.net.west.up.store.state, sharing.NAME), BOOK)
        refusals = {n: await self.net.refusal(grant, data=BOOK, version=n) for n in range(1, newest.number + 1)}
        return [number for number, refusal in refusals.items() if refusal is None]

    async def rows(self, version):
        """Those that north gets when it fetches a version; 0 is the latest."""
        arrival = await self.north.sharing.fetch(BOOK, version=version)
        async for _ in self.north.sharing.until_here(arrival):
            pass
        out = self.folder / f"out-{version}"
        await self.north.data.extract(BOOK, out, version=arrival["version"])
        (file,) = out.iterdir()
        return file.read_text().split()[1:]

    async def waiting(self):
        return [item["command"] for item in await self.west.inbox() if item["kind"] == "version"]


@asynccontextmanager
async def book_of_west(folder, **options):
    async with owner(folder, **options) as net:
        net.notes = []
        async with net.west.connect(say=net.notes.append) as west, net.cluster["north"].connect() as north:
            use_held_keys(west, net.west)
            use_held_keys(north, net.cluster["north"])
            yield Book(net, west, north, folder)


@pytest.mark.parametrize("way", sample(["request", "authorization", "signature", "rule"], "rule"))
async def test_permit_covers_no_further_column(tmp_path, way):
    async with book_of_west(tmp_path, protocol=7) as book:
        await book.add(NAMED)
        await book.add(PLAIN + "60,1\n")
        await book.add(PLAIN)
        grant = await getattr(book, f"by_{way}")()

        await book.add(PLAIN + "70,0\n")
        await book.add(NAMED + "70,0,Brown\n")
        await book.add(INDEXED)
        await book.add("Claims of the Smith family\n\n" + PLAIN)
        await book.add(PLAIN + "80,0\n", purpose="billing")
        await book.add("age\n40\n50\n")

        # A rule chooses among the earlier versions itself.
        assert await book.served(grant) == ([2, 3, 4, 9] if way == "rule" else [3, 4, 9])
        uncovered = [
            note.fields["excess"] for note in book.net.notes if getattr(note, "code", "") == "version-not-covered"
        ]
        assert uncovered == [
            "further columns: name",
            "further columns: (unnamed index)",
            "further columns: (lines outside the table)",
            "another purpose",
        ]


async def test_person_extends_a_grant_to_a_further_column(tmp_path):
    async with book_of_west(tmp_path) as book:
        await book.add(NAMED)
        await book.add(PLAIN)
        grant = await book.by_request()
        with pytest.raises(InvalidArgument, match="does not wait for confirmation"):
            await book.west.permits.confirm(grant.hex())
        await book.add(INDEXED)
        refused = await fetched(book.net.cluster["north"], BOOK)
        assert OUTSIDE in refused["why"]
        assert await book.ask() != grant

        with pytest.raises(FindingError, match=r"more than its columns: \(unnamed index\)"):
            await book.west.permits.confirm(grant.hex())
        assert await book.served(grant) == [2]
        await book.west.permits.confirm(grant.hex(), accept=["file-has-more"])
        await book.add(INDEXED + "90300,60,1\n")
        assert await book.served(grant) == [2, 3, 4]

        await book.west.permits.confirm(grant.hex(), version=1)
        await book.add(NAMED + "70,0,Brown\n")
        assert await book.served(grant) == [1, 2, 3, 4]
        terms = (await book.west.permits.show(grant.hex()))["terms"]
        assert terms["columns at first"] == "age, ill"
        assert terms["extension 1"] == "version 3 in your vault, and later ones, with: age, ill, (unnamed index)"
        assert terms["extension 2"] == "version 1 in your vault, with: age, ill, name"

        questions = []
        async with book.net.west.connect(confirm=questions.append) as west:
            outcome = await west.permits.confirm(grant.hex())
        assert "further columns: name" in questions[-1].notes
        assert "Further columns: name" in outcome.notes


@pytest.mark.parametrize("way", sample(["request", "rule"], "request"))
async def test_version_that_the_owner_refuses_leaves_a_copy_usable(tmp_path, way):
    async with book_of_west(tmp_path) as book:
        north = book.net.cluster["north"]
        await book.add(PLAIN)
        grant = await getattr(book, f"by_{way}")()
        await fetched(north, BOOK)
        await book.add(NAMED)
        with pytest.raises(FindingError, match="your copy of west/book is out of date"):
            await book.north.data.extract(BOOK, tmp_path / "outdated")

        assert (await fetched(north, BOOK))["why"].endswith("You have a grant for version 1")

        assert (await book.north.data.extract(BOOK, tmp_path / "usable")).version == 1
        await book.ask()
        await book.west.permits.confirm(grant.hex())
        keys = view(north.up.store.state, access.NAME)
        await book.net.cluster.until(lambda: access.store.sealed(keys, grant, 2))
        with pytest.raises(FindingError, match="your copy of west/book is out of date"):
            await book.north.data.extract(BOOK, tmp_path / "extended")
        assert (await fetched(north, BOOK))["basis"] == grant.hex()


async def test_version_that_arrives_between_two_approvers_needs_both(tmp_path):
    async with book_of_west(tmp_path) as book:
        await book.add(PLAIN)
        request = await book.ask()
        book.net.west.up._sign_off.needs_two = True
        await book.net.decide("access", "grant", access.Grant(request), "first")
        await book.add(NAMED)

        second = await book.net.decide("access", "grant", access.Grant(request), "second")

        assert second.code == AWAITS_SECOND
        assert await book.served(request) == []


async def test_grant_of_an_earlier_release_gets_the_columns_of_its_time(tmp_path, monkeypatch):
    async with book_of_west(tmp_path) as book:
        net = book.net
        await book.add(NAMED)
        await book.add(PLAIN)
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr("node.app.daemon.consent.scoping.unscoped", lambda journal: iter(()))
            earlier_release.setattr("node.app.consent.entries.scopes.ScopeSlot.KEY", "unknown {index} {permit} {data}")
            grant = await book.by_request()
            await book.add(PLAIN + "60,1\n")
            await book.add(INDEXED)
            await net.cluster.kill("west")
        records = held_vault(net.west).records
        for version in records.versions("book"):
            records.keep(replace(version, extras=None))
        assert not scopes_of(journal_of(net.west.folder).read(), Name.of(Kind.GRANT, grant), BOOK)

        await net.cluster.restart("west")
        await net.cluster.until(lambda: not uninspected(records))

        assert await book.served(grant) == [2, 3]
        async with net.west.connect() as book.west:
            assert await book.waiting() == [f"lepton permit confirm {grant.hex()[:12]}"]
            await book.west.permits.confirm(grant.hex(), accept=["file-has-more"])
            assert await book.waiting() == []
        assert await book.served(grant) == [2, 3, 4]


async def test_another_purpose_is_accepted_once(tmp_path):
    async with book_of_west(tmp_path) as book:
        await book.add(PLAIN)
        request = await book.ask("marketing")
        stop = "registered for “direct care”, but would be used for “marketing”"
        with pytest.raises(FindingError, match=stop):
            await book.west.requests.grant(request.hex())
        with pytest.raises(OperatorRefusal, match=stop):
            await book.net.decide("access", "grant", access.Grant(request))
        with pytest.raises(FindingError, match=stop):
            await book.agreement("marketing")
        with pytest.raises(OperatorRefusal, match=stop):
            await book.deploy('purpose in ["marketing"]')
        with pytest.raises(FindingError, match="would be used for “any purpose”"):
            await book.west.sharing.authorize("book", "north")
        assert await book.served(request) == []

        await book.settled(book.west.requests.grant(request.hex(), accept=OTHER_PURPOSE))

        assert await book.served(request) == [1]
        await book.deploy("true")
        assert await book.served(await book.ask("  Marketing")) == [1]
        declined = await book.ask("profiling")
        await book.net.cluster.until(lambda: access.grant_refusal(book.net.west.up.store.state, declined, time_ms=0))
        assert await book.served(declined) == []
        assert (await book.west.requests.get(declined.hex()))["why"] == declines.OTHER_PURPOSE


async def test_purposes_and_agreements_follow_copies_and_derivatives(tmp_path):
    async with book_of_west(tmp_path) as book:
        await book.add("id,age\n1,40\n2,50\n")
        await book.add("id,age\n1,40\n2,50\n", "copy", "marketing")
        await book.add("id,paid\n1,7\n2,9\n", "bills", "marketing")
        await book.west.data.join("bills", "copy", on="id", name="joined", label="", purpose="marketing")
        await book.net.cluster.until_height(book.net.west.height)
        requests = [await book.ask("marketing", f"west/{name}") for name in ("copy", "joined")]
        for request in requests:
            with pytest.raises(FindingError, match="west/book is registered for “direct care”"):
                await book.west.requests.grant(request.hex())

        await book.agreement()

        for request in requests:
            with pytest.raises(InvalidArgument, match="names only other data sets with the same rows: west/book"):
                await book.west.requests.grant(request.hex(), accept=OTHER_PURPOSE)
        await book.settled(book.west.requests.grant((await book.ask("marketing", "west/bills")).hex()))


async def test_job_takes_the_purpose_of_its_data_set_or_stops(tmp_path):
    async with book_of_west(tmp_path) as book:
        rows = "age,ill\n" + "".join(f"{20 + at % 60},{int(at % 7 > 3)}\n" for at in range(300))
        await book.add(rows)
        (book.net.west.folder.root / "copy.csv").write_text(rows)
        assert f'purpose = "{CARE}"' in (await book.west.jobs.draft("book", label="ill")).text("job.toml")
        assert f'purpose = "{CARE}"' in (await book.west.studies.draft("book", owners=["west"])).text
        (tmp_path / "job.json").write_text(json.dumps({"name": "ill", "purpose": "ads", "rounds": 1, "recipe": RECIPE}))
        job = await book.settled(book.north.jobs.propose(tmp_path / "job.json", participants=["north", "west"]))

        for data in ({"data_set": "book"}, {"data": book.net.west.folder.root / "copy.csv"}):
            with pytest.raises(FindingError, match="registered for “direct care”, but would be used for “ads”"):
                await book.west.jobs.approve(job.hex(), **data)
        assert (await book.west.jobs.approve(job.hex(), data_set="book", accept=OTHER_PURPOSE)).accepted


async def test_any_replacement_is_granted_by_accepting_that_it_shows_who_left(tmp_path):
    async with book_of_west(tmp_path) as book:
        north = book.net.cluster["north"]
        await book.add("id,age\n1,40\n2,50\n")
        grant = await book.by_request()
        await fetched(north, BOOK)
        await book.add("id,age\n3,60\n4,70\n")
        await fetched(north, BOOK)

        await book.west.data.exclude("book", column="id", ids=["3"])
        await book.net.cluster.until_height(book.net.west.height)
        assert await book.served(grant) == [1]
        assert await book.waiting() == [f"lepton permit confirm {grant.hex()[:12]}"]
        await north.up.transfers.retirements.ask(everything=True)
        advice = "An opt-out has retired version 2, so ask for its replacement. You have a grant for version 1"
        assert (await fetched(north, BOOK))["why"].endswith(advice)
        with pytest.raises(FindingError, match="north has fetched version 2"):
            await book.west.permits.confirm(grant.hex())
        await book.west.permits.confirm(grant.hex(), accept=["shows-who-left"])
        assert (await fetched(north, BOOK))["version"] == 3

        await book.west.data.exclude("book", column="id", ids=["1"])
        request = await book.settled(book.north.requests.ask(BOOK, purpose=CARE.title(), operation="download"))
        with pytest.raises(FindingError, match="north has fetched version 1"):
            await book.west.requests.grant(request.hex(), versions=[1])
        assert await book.served(grant) == [3]
        await book.settled(book.west.requests.grant(request.hex(), versions=[1], accept=["shows-who-left"]))

        assert await book.served(request) == [4]
        assert await book.served(grant) == [3, 5]
        assert await book.rows(4) == ["2,50"]
        assert await book.rows(0) == ["4,70"]
        with pytest.raises(DaemonRefused, match=Refusal.DATA_RETIRED.value):
            await book.north.sharing.fetch(BOOK, version=2)


async def test_replacement_of_a_copy_shows_who_left_too(tmp_path):
    async with book_of_west(tmp_path) as book:
        await book.add("id,age\n1,40\n2,50\n")
        await book.add("id,age\n1,40\n2,50\n", name="copy")
        await book.by_request()
        await fetched(book.net.cluster["north"], BOOK)
        await book.west.data.exclude("book", column="id", ids=["1"])
        await book.net.cluster.until_height(book.net.west.height)
        request = await book.ask(data="west/copy")

        with pytest.raises(FindingError, match="north has fetched version 1 of west/book"):
            await book.west.requests.grant(request.hex())
        await book.settled(book.west.requests.grant(request.hex(), accept=["shows-who-left"]))
        await fetched(book.net.cluster["north"], "west/copy")

        trail = await book.west.audit.trail(data="book")
        assert {use["data"]: use["fetches"] for use in trail["summary"]} == {BOOK: 1, "west/copy": 1}


async def test_grant_of_named_versions_publishes_no_replacement(tmp_path):
    async with book_of_west(tmp_path) as book:
        await book.add("id,age\n1,40\n2,50\n")
        await book.add("id,age\n3,60\n4,70\n")
        grant = await book.ask()
        await book.settled(book.west.requests.grant(grant.hex(), versions=[1]))
        await book.west.data.exclude("book", column="id", ids=["1"])

        with pytest.raises(InvalidArgument, match="north must request the replacement"):
            await book.west.permits.confirm(grant.hex(), version=1)

        assert sharing.data_set(view(book.net.west.up.store.state, sharing.NAME), BOOK).number == 2
