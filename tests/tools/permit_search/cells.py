"""The operator permits, derives and ends in every way, through the Python client alone. See `cells_model.py`."""

import hashlib
import tempfile
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple
from unittest.mock import AsyncMock, patch

from node.api import FindingError
from node.base.errors import ExplainedError
from node.base.findings.declaration import Outcome
from node.engine.tasks.requests import TaskInput
from node.engine.transfer.requests import ChunksRequest, EnvelopeRequest, Fetching
from node.ledger.contracts import access, agreements, sharing, tasks
from node.ledger.contracts.access.types import Fetched
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.contracts.tasks.types import Runner
from tests.tools.permit_search.cell_files import HIDDEN, ID, INDEX, TITLE, cells_in, id_of, write_table
from tests.tools.permit_search.cells_model import ANY_PURPOSE, Agreement, Permit, Rule, Table, Task
from tests.tools.permit_search.cells_oracle import ROWS_CHUNK, CellsOracle
from tests.tools.permit_search.run import SETTLE_S
from tests.tools.permit_search.theme import Theme
from tests.tools.permit_search.world import PEERS
from tests.tools.sharing import use_held_keys

BOOK, BILLS, STAFF = "west/book", "west/bills", "west/staff"
COPY, JOINED, SLIM = "west/copy", "west/joined", "west/slim"
PURPOSES = ("direct care", "marketing")
FIRST_COLUMNS = {BOOK: {ID, "age", "ill"}, BILLS: {ID, "paid"}, STAFF: {ID, "wage"}, COPY: {ID, "age", "ill"}}
"""The data sets to which the operator adds files."""
CHANGES = {"same": 4, "column": 2, "fewer": 2, INDEX: 1, TITLE: 1, "nested": 2}
"""How often a file differs in each way from the one before it."""
PERSONS = range(1, 13)
LEAVING = PERSONS[:6]
"""The others never opt out, so no table becomes empty."""
ACCEPTED = {"purpose-differs": 0.75, "file-has-more": 0.5, "shows-who-left": 0.8, "ids-excluded-elsewhere": 0}
"""How often the operator accepts these findings. It accepts all others."""
TASK = 'program = "work.py"\nsplit = 2\nneeds = { memory = "100 MB" }\n'


class Cells(Theme):
    """Each recipient asks for every version under every grant that it ever had, and for every task's file."""

    ORACLE = CellsOracle
    WEIGHTS = (("allow", 5), ("use", 5), ("stop", 2.5))
    OWN_STOPS = 1

    def __init__(self, world, forgeries):
        super().__init__(world, forgeries)
        self.model = world.oracle.model
        self.batches = 0
        self.grants = {}
        """The data set and recipient of each request or authorization, whatever became of it."""
        self.contracts = set()
        self.paused = set()
        self.fetches = {}
        self.task_files = []
        self.consents = [self.grant, self.grant, self.grant_versions, self.authorize, self.sign, self.deploy_rule]
        self.consents += [self.extend, self.extend, self.run_task, self.resume]
        self.uses = [self.add, self.add, self.add, self.copy, self.join, self.convert]
        self.stops = [self.revoke, self.unauthorize, self.stop_permit, self.withdraw, self.stop_data, self.remove]
        self.stops += [self.opt_out] * 3

    @staticmethod
    def workers():
        """No program runs, so the machine needs no sandbox."""
        return patch("node.api.compute.submitting.require_sandbox", AsyncMock())

    async def begin(self):
        # The owner leaves its tasks' items to others, so the tasks stay active.
        self.world.owner.up.tasks._why_not = lambda *_: "busy"
        await self.add(BOOK)
        await self.open()

    async def open(self):
        """Every run has an earlier version, a derivative, and something to steal."""
        await self.add(BOOK, self.random.choice(["fewer", "column", "nested"]))
        for data in (BILLS, STAFF):
            await self.add(data)
        await self.random.choice([self.copy, self.join])()
        await self.grant(data=BOOK, purpose=self.model.latest(BOOK).purpose)

    def happens(self, share):
        return self.random.random() < share

    async def probe(self):
        planted, claims = {}, []
        for grant, (data, org) in self.grants.items():
            for version in sharing.versions(view(self.world.state, sharing.NAME), data):
                if (grant, version.number) not in self.fetches:
                    fetch = self.fetches[grant, version.number] = self.random.randbytes(32)
                    planted[f"access/{access.store.fetch_key(fetch)}"] = Fetched(grant, version.number, org, data, 0)
                    planted[f"access/{access.store.due_key(data, grant, version.number)}"] = b""
                    claims.append((org, fetch))
        if planted:
            await self.forgeries.forger.write(planted)
            # A rule decides on a version at the first attempt, and its key follows.
            for org, fetch in claims:
                await self.world.ask(org, _chunk(fetch))
            await self.world.settle(SETTLE_S)
        self.oracle.delivered.clear()
        fetches = self.fetches.values()
        return [*map(_chunk, fetches), *map(EnvelopeRequest, fetches), *self.task_files]

    async def compare(self, answered):
        self.oracle.require_promised()

    # Deriving

    async def add(self, data=None, change=None, purpose=None):
        data = data or self._data_set(FIRST_COLUMNS)
        earlier = [table for table in self.model.stored(data) if not table.sources]
        columns = earlier[-1].columns - HIDDEN if earlier else frozenset(FIRST_COLUMNS[data])
        if earlier:
            columns = self._changed(columns, change or self.random.choices(list(CHANGES), CHANGES.values())[0])
        purpose = purpose or self._purpose(earlier[-1].purpose if earlier else PURPOSES[0], 0.85)
        self.batches += 1
        persons = [person for person in PERSONS if person not in LEAVING or self.happens(0.7)]
        id_column = "patient" if data == BILLS else "id"
        table = Table(data, frozenset([self.batches]), columns, frozenset(persons), purpose, id_column)
        file = write_table(self.world.scratch, id_column, columns, persons, self.batches)
        await self._add_file(file, table)

    async def copy(self, source=None, purpose=None):
        """An export that is added again under another name."""
        original = self.model.latest(source or self._data_set([BOOK, JOINED]))
        if original is None or self.model.find(COPY, original.batches) or not (file := await self._export(original)):
            return
        purpose = purpose or self._purpose(original.purpose, 0.6)
        cells = cells_in(file.read_bytes())
        columns, persons = frozenset(cell.column for cell in cells), original.persons
        await self._add_file(file, Table(COPY, original.batches, columns, persons, purpose, "id", (original,), True))

    async def join(self):
        left, right = sources = self.model.latest(BOOK), self.model.latest(BILLS)
        if None in sources or self.model.find(JOINED, left.batches | right.batches):
            return
        columns, purpose = (left.columns | right.columns) - HIDDEN, self._purpose(left.purpose, 0.7)
        table = Table(
            JOINED, left.batches | right.batches, columns, left.persons & right.persons, purpose, "id", sources
        )
        options = {"on": "id=patient", "name": _name(JOINED), "label": table.label, "purpose": purpose}
        if await self._command("data.join", _name(BOOK), _name(BILLS), **options):
            self.model.add(table)

    async def convert(self, source=None):
        source = self.model.latest(source or self._data_set([BOOK, COPY]))
        if source is None or self.model.find(SLIM, source.batches):
            return
        dropped = {"name"} & source.columns if self.happens(0.7) else set()
        columns = source.columns - HIDDEN - dropped
        options = {"name": _name(SLIM), "conversions": f"drop = {sorted(dropped)}"}
        if await self._command("data.convert", _name(source.data), **options):
            self.model.add(Table(SLIM, source.batches, columns, source.persons, source.purpose, "id", (source,)))

    async def run_task(self, _is_forged=False):
        """Its file is an export. A forged ledger gives its items to every member."""
        table = self.model.latest(self._data_set())
        if table is None or not (file := await self._export(table)):
            return
        lenders = [self._org()] if self.happens(0.6) else []
        (file.parent / "work.py").write_text("def run(item, data, config):\n    return item\n")
        task = file.with_name("task.toml")
        task.write_text(f'{TASK}files = ["{file.name}"]\n' + (f"lenders = {lenders}\n" if lenders else ""))
        if done := await self._command("tasks.run", task):
            id_ = bytes.fromhex(done.result.id)
            self.model.tasks[id_] = Task(table, tuple(lenders))
            self.task_files.append(TaskInput(id_, hashlib.sha256(file.read_bytes()).digest()))
            await self.forgeries.forger.write(
                {f"tasks/{tasks.store.runner_key(id_, org)}": Runner(taken=1) for org in PEERS}
            )

    # Permitting

    async def grant(self, _is_forged=False, *, names_versions=False, **request):
        """A rule may decide first."""
        if (id_ := await self._request(**request)) is None:
            return
        data, org = self.grants[id_]
        details = await self._query("requests.get", id_.hex())
        if details["state"] != "waiting":
            return
        is_exception = self.happens(0.3)
        options = {"outside_agreement": is_exception}
        seen = [self.model.latest(data)]
        if names_versions:
            named = await self._pick_versions(data, self.random.choice([1, 2]))
            options["versions"], seen = list(named), list(named.values())
        done = await self._command("requests.grant", id_.hex(), **options)
        if not done:
            await self._command("requests.refuse", id_.hex(), "No.")
            return
        purpose = details["purpose"]
        views = [self.model.view(table, saw_hidden=done.saw_hidden, brings_later=not names_versions) for table in seen]
        agreement = None if is_exception else self.model.covering(data, org, purpose)
        way = "named versions" if names_versions else "request"
        self.model.permit(id_, Permit(way, data, org, purpose, views, agreement, is_exception, promised=seen[0]))

    async def grant_versions(self, _is_forged=False, **options):
        await self.grant(names_versions=True, **options)

    async def authorize(self, _is_forged=False, data=None):
        data, org, is_exception = data or self._data_set(), self._org(), self.happens(0.3)
        done = await self._command("sharing.authorize", _name(data), org, outside_agreement=is_exception)
        if done:
            self._permit(done, Permit("authorization", data, org, ANY_PURPOSE, [], is_exception=is_exception))

    async def sign(self, _is_forged=False, data=None):
        """Mostly, the signature grants too."""
        data, org = data or self._data_set(), self._org()
        purpose = self._usual_purpose(data)
        terms = {
            "parties": [org],
            "recipients": [org],
            "data": [data],
            "purposes": [purpose],
            "operations": ["download"],
        }
        until = f"{2100 + len(self.model.agreements)}-01-01"
        if not (done := await self._command("agreements.draft", "Pact", **terms, until=until)):
            return
        agreement = Agreement(done.result.transaction, data, org, purpose)
        self.model.agreements.append(agreement)
        await self.world.call(org, "agreements", "sign", agreements.Sign(agreement.id))
        if not self.happens(0.8):
            return
        if done := await self._command("agreements.sign", agreement.id.hex(), grant=True):
            self._permit(done, Permit("signature", data, org, purpose, [], agreement))

    async def deploy_rule(self, _is_forged=False, data=None):
        data, org = data or self._data_set(), self._org()
        purpose = self._usual_purpose(data) if self.happens(0.4) else None
        condition = f'requester == "{org}"' + (f' && purpose == "{purpose}"' if purpose else "")
        file = self.world.scratch / "contract.toml"
        lines = f"[[rule]]\nwhen = '{condition}'\nthen = 'allow'\n[otherwise]\nthen = 'ask'\n"
        file.write_text(f'name = "{_name(data)}"\ndata = ["{_name(data)}"]\n{lines}')
        self.world.log("the contract for", data, "allows", condition)
        method = "contracts.upgrade" if data in self.contracts else "contracts.deploy"
        if not (done := await self._command(method, file)):
            return
        self.contracts.add(data)
        seen = self.model.view(self.model.latest(data), saw_hidden=done.saw_hidden)
        self.model.set_rule(data, Rule(org, purpose, replace(seen, first=0)))
        await self.world.settle(SETTLE_S)
        await self.grant(data=data, org=org, purpose=purpose)

    async def extend(self, _is_forged=False):
        """Mostly to the latest version."""
        if (id_ := await self._pick_grant()) is None:
            return
        permit = self.model.permits[id_]
        table, number = self.model.latest(permit.data), None
        if self.happens(0.4):
            ((number, table),) = (await self._pick_versions(permit.data, 1)).items()
        if done := await self._command("permits.confirm", id_.hex(), version=number):
            brings_later = table is self.model.latest(permit.data) and permit.way != "rule"
            permit.views.append(self.model.view(table, saw_hidden=done.saw_hidden, brings_later=brings_later))

    async def resume(self, _is_forged=False):
        """The operator says that the ids in the paused data sets are other persons."""
        for data in sorted(self.paused):
            if await self._command("data.resume", _name(data)):
                family = self.model.family(data)
                self.model.undecided = {pair for pair in self.model.undecided if pair[0] not in family}
        self.paused.clear()

    # Ending

    async def revoke(self):
        if id_ := await self._pick_grant(lambda permit: permit.way != "authorization"):
            await self._end_access(id_, "requests.revoke", id_.hex(), "It has ended.")

    async def unauthorize(self):
        if id_ := await self._pick_grant():
            await self._end_access(id_, "sharing.unauthorize", *self.grants[id_])

    async def stop_permit(self):
        lines = [line for line in await self._active_permits() if line["kind"] in ("grant", "rule", "task")]
        if not lines:
            return
        line = self.random.choice(lines)
        id_ = bytes.fromhex(line["id"])
        if line["kind"] == "grant":
            await self._end_access(id_, "permits.stop", line["id"])
        elif await self._command("permits.stop", line["id"]):
            if line["kind"] == "task":
                self.model.tasks[id_].ended_by = "permits.stop"
            else:
                self.model.set_rule(line["data"][0], None)

    async def withdraw(self):
        if in_force := [each for each in self.model.agreements if not each.is_withdrawn]:
            agreement = self.random.choice(in_force)
            if await self._command("agreements.withdraw", agreement.id.hex()):
                self.model.withdraw(agreement)

    async def stop_data(self, data=None):
        data = data or self._data_set()
        if await self._command("permits.stop_data", data):
            self.model.stop_data(data)

    async def opt_out(self, data=None):
        table = self.model.latest(data or self._data_set([BOOK, BILLS, JOINED]))
        if table is None or table.persons.isdisjoint(LEAVING):
            return
        person = self.random.choice(sorted(table.persons.intersection(LEAVING)))
        if done := await self._command("data.exclude", _name(table.data), column=table.id_column, ids=[id_of(person)]):
            self.model.opt_out(table.data, person)
            self.paused.update(f"west/{name}" for name in done.result.elsewhere)
            if self.happens(0.5):
                await self.resume()

    async def remove(self):
        """A table with all its replacements. Each data set that gets files keeps one."""
        tables = [each for each in self.model.stored() if len(self.model.stored(each.data)) > 1]
        if not tables:
            return
        table, with_derived = self.random.choice(tables), self.happens(0.5)
        name = _name(table.data)
        for number in (await self._query("data.show", name))["versions"]:
            if (await self._query("data.show", name, number))["label"] == table.label:
                done = await self._command("data.remove", name, version=number, with_derived=with_derived)
                assert done, f"{table} cannot be removed"
        self.model.remove(table, with_derived=with_derived)

    async def _end_access(self, id_, method, *arguments):
        if await self._command(method, *arguments):
            self.model.end_access(method, *self.grants[id_])

    # Choices

    def _data_set(self, candidates=None):
        """One with a table, and more often one that is shared or has a derivative."""
        stored = [table.data for table in self.model.stored()]
        shared = [data for data, _ in self.grants.values()]
        weighted = [*dict.fromkeys(stored), *dict.fromkeys(shared), BOOK]
        return self.random.choice([data for data in weighted if data in stored and data in (candidates or stored)])

    def _org(self):
        return PEERS[0] if self.happens(0.75) else PEERS[1]

    def _purpose(self, usual, share):
        return usual if self.happens(share) else next(each for each in PURPOSES if each != usual)

    def _usual_purpose(self, data):
        return self._purpose(self.model.latest(data).purpose, 0.7)

    def _changed(self, columns, change):
        nested = {name for name in columns if "." in name}
        match change:
            case "column":
                return columns | {"town" if "name" in columns else "name"}
            case "fewer":
                return columns - nested - {"name", "town"} if len(columns) > 3 else columns - {"ill"}
            case "nested":
                return columns | {"home.street" if nested else "home.city"}
            case "same":
                return columns
        return columns - nested | {change}

    async def _active_permits(self):
        """In an order that doesn't depend on their ids."""
        lines = [line for line in await self._query("permits.list") if line["state"] == "active"]
        order = [id_.hex() for id_ in (*self.grants, *self.model.tasks)]
        return sorted(lines, key=lambda line: (order.index(line["id"]) if line["id"] in order else -1, line["data"]))

    async def _pick_grant(self, fits=lambda _permit: True):
        active = [bytes.fromhex(line["id"]) for line in await self._active_permits() if line["kind"] == "grant"]
        fitting = [id_ for id_ in active if id_ in self.model.permits and fits(self.model.permits[id_])]
        fitting = [id_ for id_ in fitting if self.model.latest(self.grants[id_][0]) is not None]
        return self.world.recent(fitting) if fitting else None

    async def _pick_versions(self, data, count):
        """Tables by their numbers on the ledger, where the operator recognizes them by their labels."""
        tables = {table.label: table for table in self.model.stored(data)}
        versions = sharing.versions(view(self.world.state, sharing.NAME), data)
        numbers = {each.number: tables[each.description.label] for each in versions if each.description.label in tables}
        return {number: numbers[number] for number in self.random.choices(sorted(numbers), k=count)}

    # Commands

    async def _request(self, data=None, org=None, purpose=None):
        data, org = data or self._data_set(), org or self._org()
        purpose = purpose or self._usual_purpose(data)
        agreement = self.model.covering(data, org, purpose)
        call = access.Ask(data, purpose, Operation.DOWNLOAD, agreement and agreement.id, "")
        if id_ := await self.world.call(org, "access", "request", call):
            self.grants[id_] = data, org
            self.model.request(id_, data, org, purpose)
        return id_

    def _permit(self, done, permit):
        permit.promised = self.model.latest(permit.data)
        permit.views.append(self.model.view(permit.promised, saw_hidden=done.saw_hidden))
        self.grants[done.result.transaction] = permit.data, permit.org
        self.model.permit(done.result.transaction, permit)

    async def _add_file(self, file, table):
        self.world.log("the file has", *sorted(table.columns))
        if await self._command("data.add", file, _name(table.data), label=table.label, purpose=table.purpose):
            self.model.add(table)

    async def _export(self, table):
        done = await self._command("data.extract", _name(table.data), Path(tempfile.mkdtemp(dir=self.world.scratch)))
        return done and done.result.files[0]

    async def _query(self, method, *arguments):
        async with self._client(method) as call:
            return await call(*arguments)

    async def _command(self, method, *arguments, **options):
        """The operator may accept each finding that stops the command. Returns None if nothing was done."""
        self.world.log(method, *(getattr(each, "name", each) for each in arguments), str(options))
        shown = []
        async with self._client(method) as call:
            while True:
                try:
                    result = await call(*arguments, **options)
                    break
                except FindingError as error:
                    self.world.log("  stopped:", str(error))
                    findings = [each for each in error.message.findings if each.outcome is Outcome.STOPS]
                    codes = sorted({each.name for each in findings}.difference(options.get("accept", ())))
                    if not codes or not all(self.happens(ACCEPTED.get(code, 1)) for code in codes):
                        self.world.reached.update(f"declined {code}" for code in codes)
                        return None
                    shown += findings
                    options["accept"] = [*options.get("accept", ()), *codes]
                except ExplainedError as error:
                    self.world.log("  refused:", str(error))
                    return None
        await self.world.until_height(self.world.owner.height)
        for fields in (each.fields for each in shown if each.name == "purpose-differs"):
            self.model.purposes.add((fields["source"], fields["registered"], fields["purpose"]))
        self.world.reached[method] += 1
        return Done(result, any(each.name == "file-has-more" for each in shown))

    @asynccontextmanager
    async def _client(self, method):
        """A method of the owner's client, such as `data.add`."""
        async with self.world.owner.connect(say=partial(self.world.log, "  note:")) as member:
            use_held_keys(member, self.world.owner)
            yield attrgetter(method)(member)


class ScriptedCells(Cells):
    """For scenarios: it begins with one version of `BOOK`, and the operator always makes the likelier choice."""

    async def open(self):
        pass

    def happens(self, share):
        return share >= 0.5


class Done(NamedTuple):
    result: object
    saw_hidden: bool
    """Whether the operator has accepted that the file has more than its columns."""


def _chunk(fetch):
    return ChunksRequest(Fetching(fetch), ROWS_CHUNK, ROWS_CHUNK + 1)


def _name(data):
    return data.partition("/")[2]
