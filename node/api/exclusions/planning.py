"""Decides which data sets an opt-out covers, and searches them. It changes nothing. Methods block.

- A *target* has the ids excluded in its own right. The targets are the data sets that the operator has named, the
  sources whose key a join has merged with a target's id column, and the copies of anything that is covered.
- The descendants of a target inherit its ids.
- Any other data set that has the ids is paused, and so is a target that nobody has named and that cannot be searched.

A copy's ids are known only once its original has been searched, so the search is repeated until it adds no target.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from node.api.errors import InvalidArgument
from node.api.exclusions.steps import Exclusion, prepare
from node.api.exclusions.stopped_versions import StoppedVersions, plan_stop
from node.api.oversight.stopping import locate
from node.api.session import Session
from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.exclusions.coverage import JoinedColumns, copies_among
from node.app.consent.exclusions.inheritance import Inheritance
from node.app.consent.exclusions.inherited import Inherited, Passed
from node.app.consent.exclusions.overlaps import has_column
from node.app.consent.exclusions.pausing import Suspect, find_suspects, undecided_lists
from node.app.folder.settings import Folder
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.edge.vault import Vault
from node.edge.vault.exclusions import IdList


@dataclass(frozen=True, slots=True)
class Target:
    """What is excluded from one data set in its own right."""

    lists: tuple[IdList, ...]
    read_as: tuple[str, ...] = ()
    is_named: bool = False
    is_copy: bool = False


@dataclass(frozen=True, slots=True)
class Plan:
    """What an opt-out will do. Names are bare."""

    targets: dict[str, Target]
    """The named ones first."""
    derived: list[str]
    prepared: dict[str, Exclusion]
    """Sources first."""
    passed: dict[str, Passed]
    stop: StoppedVersions
    suspects: list[Suspect] = field(default_factory=list)

    @property
    def covered(self) -> list[str]:
        return list(dict.fromkeys([*self.targets, *self.derived]))


class Planner:
    """The state of one command. `lock` keeps other commands from adding to a data set until this one ends."""

    def __init__(self, session: Session, vault: Vault, lock: Callable[[str], None]) -> None:
        self._session = session
        self._vault = vault
        self._lock = lock
        self._lineage = lineage_of(Folder(session.folder))
        self._joined = JoinedColumns.stored(vault, self._lineage)
        self._seeds: dict[str, Target] = {}
        """The named data sets and the copies. The other targets follow from the joins of these."""
        self._failed: dict[str, Suspect] = {}

    def plan(self, names: Sequence[str], given: IdList, read_as: Sequence[str]) -> Plan:
        """`read_as` describes the first data set's file. Raises `ExplainedError` if a named one cannot be searched."""
        first, *others = names
        further = Target((given,), is_named=True)
        self._seeds[first] = replace(further, read_as=tuple(read_as))
        self._seeds |= {name: further for name in others if has_column(self._vault.records.version(name), given.column)}
        plan = self._complete()
        if by_other_column := [name for name in others if name not in plan.targets]:
            for name in by_other_column:
                found = [each.ids for each in plan.suspects if each.name == name]
                lists = tuple(dict.fromkeys([*found, *undecided_lists(self._vault, first, name)]))
                self._seeds[name] = replace(further, lists=lists or further.lists)
            plan = self._complete()
        return plan

    def _complete(self) -> Plan:
        while True:
            known = len(self._seeds) + len(self._failed)
            plan = self._search(self._targets())
            self._add_copies(plan)
            if known == len(self._seeds) + len(self._failed):
                break
        passed = {name: plan.passed[name] for name in plan.targets}
        failed = [each for each in self._failed.values() if each.name not in plan.covered]
        return replace(plan, suspects=find_suspects(self._vault, self._lineage, passed, plan.covered, failed))

    def _targets(self) -> dict[str, Target]:
        targets = dict(self._seeds)
        for seed, target in self._seeds.items():
            # A join compares value labels, so another source may have other codes.
            for ids in (ids for ids in target.lists if ids.by != "codes"):
                for name, column in self._joined.alike(seed, ids.column):
                    if name not in self._seeds:
                        lists = (*targets.get(name, Target(())).lists, replace(ids, column=column))
                        targets[name] = Target(tuple(dict.fromkeys(lists)))
        usable = {name for name in targets if name not in self._failed and self._vault.records.numbers(name)}
        inheriting = set(self._lineage.descendants([self._vault.full_name(name) for name in usable]))
        independent = {name for name in usable if self._vault.full_name(name) not in inheriting}
        return {name: target for name, target in targets.items() if target.is_named or name in independent}

    def _add_copies(self, plan: Plan) -> None:
        for name, original in copies_among(self._vault, plan.passed):
            if name not in plan.covered:
                passed = plan.passed[original]
                self._seeds.setdefault(name, Target(passed.lists, passed.exclusions.read_as, is_copy=True))

    def _search(self, targets: dict[str, Target]) -> Plan:
        vault = self._vault
        for name in targets:
            self._lock(name)
        places = locate(self._session, [vault.full_name(name) for name in targets])
        derived = [data.partition("/")[2] for data in places.descendants]
        for name in derived:
            self._lock(name)
        prepared: dict[str, Exclusion] = {}
        inheritance = Inheritance(vault, Folder(self._session.folder), targets)
        for name in inheritance.in_order([*targets, *derived]):
            real = {id_ for each in targets if each in prepared for id_ in prepared[each].survey.found}
            own = inheritance.inherit(name, real)
            if name in targets:
                lists = tuple(dict.fromkeys([*targets[name].lists, *own.lists]))
                own = replace(own, lists=lists, seen=own.seen | _spellings(inheritance.passed, targets, name))
                exclusion = self._prepare_target(name, targets[name], own)
            else:
                exclusion = self._prepare_descendant(name, own, inheritance)
            if exclusion is not None:
                prepared[name] = exclusion
                inheritance.passed[name] = Passed(own.lists, exclusion.survey.exclusions)
        for name, exclusion in prepared.items():
            if name not in targets or not targets[name].is_named:
                # Many persons are missing from a join or another source, so only named data sets report that.
                exclusion.survey.found.update(inheritance.passed[name].lists[0].ids)
        stop = plan_stop(self._session, vault, inheritance.stopped, inheritance.undecided, prepared)
        return Plan(targets, derived, prepared, inheritance.passed, stop)

    def _prepare_target(self, name: str, target: Target, own: Inherited) -> Exclusion | None:
        ids = target.lists[0]
        hints = list(dict.fromkeys([*own.read_as, *target.read_as]))
        try:
            exclusion = prepare(self._session, self._vault, name, ids, hints, own, is_named=target.is_named)
            if error := exclusion.survey.unsearchable.get(exclusion.latest.number):
                # No later version could be added either, because each is searched for the stored ids.
                raise InvalidArgument(error)
        except ExplainedError as error:
            if target.is_named:
                raise
            self._failed[name] = Suspect(name, ids, error=str(error))
            return None
        if not target.is_named and all(entry.line not in exclusion.missing for entry in exclusion.recorded):
            # Nothing shows which ids a restore has lost, and the operator vouches only for the named data sets.
            return replace(exclusion, missing={})
        return exclusion

    def _prepare_descendant(self, name: str, own: Inherited, inheritance: Inheritance) -> Exclusion | None:
        if not own.lists:
            # A linkage matched none of these persons, or they cannot be found.
            return None
        if not self._vault.records.numbers(name):
            inheritance.stopped[name] = Message.of("is not in the vault")
            inheritance.passed[name] = Passed(own.lists, self._vault.exclusions.read(name))
            return None
        try:
            return prepare(self._session, self._vault, name, own.lists[0], own.read_as, own, is_named=False)
        except ExplainedError as error:
            inheritance.stopped[name] = Message.of("cannot be searched ({error})", error=error)
            return None


def _spellings(passed: dict[str, Passed], targets: dict[str, Target], name: str) -> set[tuple[str, str, str | None]]:
    """If an earlier target has shown that 7 and 007 are two persons, that also holds in one that it implies."""
    if targets[name].is_named:
        return set()
    seen = {entry for other in targets if other in passed for entry in passed[other].exclusions.seen}
    texts = {text for _, text, label in seen if label is None}
    return {(ids.column, text, None) for ids in targets[name].lists for text in texts}
