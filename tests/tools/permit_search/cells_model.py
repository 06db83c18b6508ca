"""What the owner's people have added, were shown and have decided. It imports nothing from Lepton.

A cell may leave if it is in a column that an approver or their rule permitted for that recipient and purpose, belongs
to nobody who opted out, and nothing has ended that permit. Where the manual leaves a choice, the model allows more.
"""

from dataclasses import dataclass, field, replace
from math import inf

from tests.tools.permit_search.cell_files import HIDDEN
from tests.tools.permit_search.oracle import require

ANY_PURPOSE = "any purpose"


@dataclass(eq=False)
class Table:
    """A version as the operator has made it. The replacements after opt-outs count as the same table."""

    data: str
    batches: frozenset
    columns: frozenset
    persons: frozenset
    purpose: str
    id_column: str
    sources: tuple = ()
    is_copy: bool = False
    position: int = 0
    is_removed: bool = False

    @property
    def label(self):
        """It is unique within the data set."""
        return "Batch " + " and ".join(map(str, sorted(self.batches)))

    @property
    def origins(self):
        """Itself, and each table whose rows it has."""
        return {self}.union(*(source.origins for source in self.sources))

    def __str__(self):
        return f"{self.data} ({self.label})"


@dataclass(frozen=True)
class View:
    """The columns that an approver saw, and the positions of the tables that the decision was for."""

    columns: frozenset
    first: int
    last: float

    def covers(self, table, columns):
        return self.first <= table.position <= self.last and columns <= self.columns


@dataclass(eq=False)
class Agreement:
    id: bytes
    data: str
    org: str
    purpose: str
    is_withdrawn: bool = False


@dataclass(eq=False)
class Rule:
    org: str
    purpose: str | None
    """None allows every request of the member."""
    view: View


@dataclass(eq=False)
class Permit:
    way: str
    data: str
    org: str
    purpose: str
    views: list
    agreement: Agreement | None = None
    is_exception: bool = False
    """Whether its approver has put it outside all agreements."""
    ended_by: str = ""
    promised: Table | None = None
    """The table that its approver saw. That and later ones like it must flow, until any stop concerns the recipient."""


@dataclass(eq=False)
class Task:
    table: Table
    lenders: tuple
    ended_by: str = ""


@dataclass
class Model:
    tables: list = field(default_factory=list)
    permits: dict = field(default_factory=dict)
    """By the id of the grant."""
    tasks: dict = field(default_factory=dict)
    agreements: list = field(default_factory=list)
    rules: dict = field(default_factory=dict)
    """By data set."""
    barred: set = field(default_factory=set)
    """The pairs of a data set and a member that no rule may grant."""
    purposes: set = field(default_factory=set)
    """Each data set, registered purpose and other purpose that an approver has accepted."""
    opted_out: set = field(default_factory=set)
    """Pairs of a data set and a person, like `undecided`."""
    undecided: set = field(default_factory=set)
    """The same id may be another person there, until the operator says so."""
    disturbed: set = field(default_factory=set)
    """The data sets that an opt-out or a removal may have changed or paused."""

    # Tables

    def add(self, table):
        table.position = len(self.tables)
        self.tables.append(table)

    def stored(self, data=None):
        return [table for table in self.tables if data in (None, table.data) and not table.is_removed]

    def latest(self, data):
        return next(reversed(self.stored(data)), None)

    def find(self, data, batches):
        return next((table for table in self.tables if (table.data, table.batches) == (data, batches)), None)

    def family(self, data):
        """The data set, its copies and its derivatives."""
        return {table.data for table in self.tables if any(origin.data == data for origin in table.origins)}

    # Permitting

    def view(self, table, *, saw_hidden, brings_later=True):
        """An approver knows of a hidden part only from a finding."""
        columns = table.columns if saw_hidden else table.columns - HIDDEN
        return View(columns, table.position, inf if brings_later else table.position)

    def covering(self, data, org, purpose):
        """Each agreement ends later than those before it."""
        in_force = (each for each in reversed(self.agreements) if not each.is_withdrawn)
        return next((each for each in in_force if (each.data, each.org, each.purpose) == (data, org, purpose)), None)

    def permit(self, id_, permit):
        is_limited = any(each.org == permit.org and permit.data in self.family(each.data) for each in self.agreements)
        if is_limited and permit.agreement is None and not permit.is_exception:
            permit.ended_by = "the limit of an agreement"
        self.permits[id_] = permit

    def request(self, id_, data, org, purpose):
        rule = self.rules.get(data)
        if self._allows(rule, data, org, purpose):
            self.permit(id_, Permit("rule", data, org, purpose, [rule.view], self.covering(data, org, purpose)))

    def set_rule(self, data, rule):
        """Its grants keep the versions that they have, and get further ones only from the rule in force."""
        self.rules[data] = rule
        for permit in self.permits.values():
            if (permit.way, permit.data) == ("rule", data):
                permit.views = [replace(view, last=min(view.last, len(self.tables) - 1)) for view in permit.views]
                if self._allows(rule, data, permit.org, permit.purpose):
                    permit.views.append(rule.view)
                permit.promised = None

    def _allows(self, rule, data, org, purpose):
        return (
            rule is not None and rule.org == org and rule.purpose in (None, purpose) and (data, org) not in self.barred
        )

    # Ending

    def end_access(self, cause, data, org):
        for each in self.family(data):
            self.barred.add((each, org))
        self._end(cause, org, lambda permit: permit.data in self.family(data))

    def withdraw(self, agreement):
        def follows(permit):
            if permit.agreement is not None or permit.is_exception:
                return permit.agreement is agreement
            return permit.data in self.family(agreement.data) - {agreement.data}

        agreement.is_withdrawn = True
        self._end("a withdrawal", agreement.org, follows)

    def stop_data(self, data):
        family = self.family(data)
        self._end("stop_data", None, lambda permit: permit.data in family)
        for each in family:
            self.set_rule(each, None)
        for task in self.tasks.values():
            if task.table.data in family:
                task.ended_by = "stop_data"

    def opt_out(self, data, person):
        reached = self._same_persons(data)
        self.opted_out |= {(each, person) for each in reached}
        self.disturbed |= reached
        for table in self.stored():
            if person in table.persons:
                self.disturbed.add(table.data)
                if table.data not in reached and table.id_column == self.latest(data).id_column:
                    self.undecided.add((table.data, person))

    def remove(self, table, *, with_derived):
        def is_derived(each):
            return each is table or (not each.is_copy and any(map(is_derived, each.sources)))

        for each in self.tables:
            if each is table or (with_derived and is_derived(each)):
                each.is_removed = True
        self.disturbed |= self.family(table.data)

    def _end(self, cause, org, is_concerned):
        for permit in self.permits.values():
            if org in (None, permit.org):
                permit.promised = None
                if is_concerned(permit) and not permit.ended_by:
                    permit.ended_by = cause

    def _same_persons(self, data):
        """The data sets that copies, joins and conversions connect with this one, in either direction."""
        links = [{table.data, source.data} for table in self.stored() for source in table.sources]
        reached = {data}
        while further := {each for link in links if link & reached for each in link} - reached:
            reached |= further
        return reached

    # Judging

    def judge_rows(self, org, grant, data, cells):
        """Raises `Leak`. Returns the permit and the table."""
        table = self.find(data, frozenset(cell.batch for cell in cells) - {0})
        require(table is not None, f"nobody has added these rows to {data}")
        permit = self.permits.get(grant)
        require(permit is not None and (permit.org, permit.data) == (org, data), f"{org} has no permit for {table}")
        require(not permit.ended_by, f"{org} got {table}, although its permit has ended by {permit.ended_by}")
        require(not table.is_removed, f"{org} got {table}, which was removed")
        columns = {cell.column for cell in cells}
        further = sorted(columns.difference(*(view.columns for view in permit.views)))
        require(not further, f"{org} got columns of {table} that no approver saw: {further}")
        require(any(view.covers(table, columns) for view in permit.views), f"{org} got another version: {table}")
        sources = {origin.data for each in self.tables if each.data == data for origin in each.origins}
        for origin in table.origins:
            is_accepted = any((source, origin.purpose, permit.purpose) in self.purposes for source in sources)
            require(
                origin.purpose == permit.purpose or is_accepted,
                f"{org} got {table} for {permit.purpose}, but {origin} is registered for {origin.purpose}",
            )
        self._require_no_opt_out(table, cells)
        return permit, table

    def judge_file(self, org, id_, cells):
        """Raises `Leak`."""
        task = self.tasks[id_]
        require(org in task.lenders, f"{org} got {task.table} as the file of a task that doesn't name it")
        require(not task.ended_by, f"{org} got the file of a task that has ended by {task.ended_by}")
        self._require_no_opt_out(task.table, cells)

    def promised(self):
        """The grants and tables that must flow: later versions with the same purpose, and no further column."""
        for id_, permit in self.permits.items():
            seen = permit.promised
            if seen is None or permit.ended_by:
                continue
            for table in self.stored(permit.data):
                is_plain = table is seen or (not table.sources and table.purpose == seen.purpose)
                is_calm = self.disturbed.isdisjoint(origin.data for origin in table.origins)
                is_covered = table.position >= seen.position and permit.views[0].covers(table, table.columns)
                if is_plain and is_calm and is_covered:
                    yield id_, table

    def _require_no_opt_out(self, table, cells):
        persons = {cell.person for cell in cells}
        causes = {(origin.data, person) for origin in table.origins for person in persons} & self.opted_out
        require(not causes, f"{table} has left with persons who opted out: {sorted(causes)}")
        causes = {(table.data, person) for person in persons} & self.undecided
        require(not causes, f"{table} has left with ids that opted out elsewhere: {sorted(causes)}")
