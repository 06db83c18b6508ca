"""The operator adds a version each month, joins and copies it, excludes and erases. The ledger is honest."""

import tempfile
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

from node.app.consent.datasets.outdated import OUTDATED_CODES
from node.base.errors import ExplainedError
from node.base.findings.acceptance import accepting
from node.engine.transfer.requests import ChunksRequest, EnvelopeRequest, Fetching
from node.ledger.contracts import access, sharing
from node.ledger.contracts.contract import view
from tests.tools.permit_search.months_oracle import COPIES, Cell, MonthsOracle, Table, rows_in
from tests.tools.permit_search.theme import Theme
from tests.tools.permit_search.world import DATA, OWNER, PEERS
from tests.tools.sharing import PURPOSE, held_vault, use_held_keys

PARTNER = PEERS[0]
PATIENTS, VISITS = DATA
COHORT = "west/cohort"
NEW_PERSONS = 10
"""Each month has these, and half of the next month's."""
VISITORS = [person for person in range(200) if person % 5]


class Months(Theme):
    """Every data set is granted to the partner, which keeps asking for all versions that it has ever seen."""

    ORACLE = MonthsOracle
    WEIGHTS = (("allow", 6), ("stop", 6), ("outage", 1), ("restore", 2))
    OWN_STOPS = 1

    def __init__(self, world, forgeries):
        super().__init__(world, forgeries)
        self.months = self.copies = 0
        self.grants, self.fetches = {}, {}
        self.consents = [self.add_month, self.copy, self.catch_up, self.catch_up]
        self.stops = [self.exclude, self.exclude, self.erase]
        world.keeps_trail = self.random.random() < 0.5

    async def begin(self):
        # Commands recognize a restore only in the folder of a network's member.
        self.world.write_genesis(OWNER)
        await self._add(VISITS, 0, VISITORS)
        for _ in range(2):
            await self.add_month()
        await self.copy()

    async def probe(self):
        """It also runs between a restore and the restart."""
        exports, latest = await self._export()
        self.oracle.check_stored()
        self.oracle.check_readable(exports, latest)
        if self.world.owner.node is not None:
            for data in self._data_sets():
                for number in self._registered(data):
                    await self._fetch(data, number)
        fetches = filter(None, self.fetches.values())
        return [request for id_ in fetches for request in (EnvelopeRequest(id_), ChunksRequest(Fetching(id_), 0, 1))]

    # New versions

    async def add_month(self, _is_forged=False):
        await self.catch_up(only_after_restore=True)
        self.months += 1
        first = NEW_PERSONS * self.months
        await self._add(PATIENTS, self.months, range(first, first + NEW_PERSONS * 3 // 2))
        patients, visits = (self.oracle.latest(data).rows for data in DATA)
        joined = {row | other for row in patients for other in visits if _person(row) == _person(other)}
        async with self._command("join") as member:
            await member.data.join(*map(_name, DATA), on="id", name=_name(COHORT))
        self.oracle.add(COHORT, joined)
        await self._share(COHORT)

    async def copy(self, _is_forged=False, data=None):
        """An export that is added again under another name."""
        await self.catch_up(only_after_restore=True)
        self.copies += 1
        data, name = data or self.random.choice([PATIENTS, COHORT]), f"{COPIES}{self.copies}"
        async with self._command("copy", data, "to", name) as member:
            (file,) = (await member.data.extract(_name(data), self._new_folder())).files
            await member.data.add(file, _name(name), label="A copy", purpose=PURPOSE)
        self.oracle.add(name, rows_in(file.read_bytes()), file.read_bytes())
        await self._share(name)

    async def catch_up(self, _is_forged=False, *, only_after_restore=False):
        """Do what the commands and the guide advise: repeat the exclusions, and resume."""
        if only_after_restore and not self.consent.is_restored:
            return
        for data in DATA if self.consent.is_restored else ():
            await self._exclude(data, self._opted_out(data))
        for name in held_vault(self.world.owner).pauses.names():
            async with self._command("resume", name) as member:
                await member.data.resume(name)
        self.consent.is_restored = False

    # Stops

    async def exclude(self, data=None, person=None):
        data = data or self.random.choice([PATIENTS, *DATA])
        # Each month keeps a few persons, and some of its join.
        persons = [person for person in range(NEW_PERSONS, NEW_PERSONS * (self.months + 1)) if person % 10 != 1]
        await self._exclude(data, {person or self.random.choice(persons), *self._opted_out(data)})

    async def remove_copies(self):
        """A later opt-out then doesn't name them, but a restore brings them back."""
        for table in [table for table in self.consent.tables if table.content is not None]:
            async with self._command("remove", table.data) as member:
                await member.data.remove(_name(table.data))
            self.consent.tables.remove(table)

    async def erase(self):
        # It refuses if nobody was ever excluded.
        with suppress(ExplainedError):
            async with self._command("erase") as member:
                self.world.reached["erased version"] += len((await member.data.erase()).removed)

    async def _add(self, data, month, persons):
        cells = [Cell(data, month, person) for person in persons]
        file = self.world.scratch / "extract.csv"
        file.write_text(f"id,{_name(data)}\n" + "".join(f"{_id(cell.person)},{cell}\n" for cell in cells))
        async with self._command("add", data, "of month", month) as member:
            await member.data.add(file, _name(data), label="An extract", purpose=PURPOSE)
        self.oracle.add(data, (frozenset([cell]) for cell in cells))
        await self._share(data)

    async def _exclude(self, data, persons):
        """The operator keeps one file with all ids."""
        if not persons:
            return
        registered = {source: self._registered(source) for source in DATA}
        async with self._command("exclude", tuple(sorted(persons)), "from", data) as member:
            await member.data.exclude(_name(data), column="id", ids=[_id(person) for person in sorted(persons)])
        # The join connects its sources, whichever is named.
        for source in DATA:
            self.oracle.exclude(source, persons, is_published=self._registered(source) != registered[source])

    async def _export(self):
        """Returns all versions that can be extracted, and the one that each data set has by default."""
        exports, latest = [], {}
        async with self.world.client() as member:
            use_held_keys(member, self.world.owner)
            for version in self.oracle.observe():
                exports.append(await self._extracted(member, version.data, version.number))
            for data in self._data_sets():
                latest[data] = await self._extracted(member, data, None)
        return list(filter(None, exports)), latest

    async def _extracted(self, member, data, number):
        try:
            (file,) = (await member.data.extract(_name(data), self._new_folder(), version=number)).files
        except ExplainedError:
            return None
        table = Table(data, rows_in(file.read_bytes()), file.read_bytes())
        self.world.judge("an export", partial(self.oracle.used, "export", table))
        return table

    async def _share(self, data):
        """With its first version, because a grant covers no earlier one."""
        if data not in self.grants:
            self.grants[data] = await self.authorize_anyway(data, PARTNER)

    async def _fetch(self, data, number):
        if (data, number) not in self.fetches:
            await self.extend_anyway(self.grants[data])
            call = access.Fetch(self.grants[data], number)
            self.fetches[data, number] = await self.world.call(PARTNER, "access", "fetch", call)

    def _data_sets(self):
        return sorted({table.data for table in self.consent.tables})

    def _opted_out(self, data):
        return {person for source, person in self.oracle.opted_out if source == data}

    def _registered(self, data):
        return [version.number for version in sharing.versions(view(self.world.state, sharing.NAME), data)]

    def _new_folder(self):
        return Path(tempfile.mkdtemp(dir=self.world.scratch))

    @asynccontextmanager
    async def _command(self, verb, *details):
        """The owner's client. Every command is valid, so a refusal fails the run."""
        self.world.log(verb, *details)
        owner = self.world.owner
        connection = self.world.client() if owner.node is None else owner.connect(say=self.world.log)
        async with connection as member:
            use_held_keys(member, owner)
            with accepting(OUTDATED_CODES):
                yield member


def _name(data):
    return data.partition("/")[2]


def _id(person):
    return f"P{person:03}"


def _person(row):
    return next(iter(row)).person
