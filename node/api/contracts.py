"""Contracts: the rules with which an organisation decides requests for its data."""

import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.errors import InvalidArgument
from node.api.session import Question, Session, run_in_thread
from node.app.folder.settings import Folder
from node.app.text.timestamps import iso
from node.app.text.words import word
from node.base.codec import encode
from node.base.findings.acceptance import accepting
from node.base.messages import Message
from node.base.names import is_org_id
from node.base.types import ZERO_DIGEST, Height
from node.edge.rpc import Outcome, topics
from node.edge.rpc.contract_shapes import ContractCase, ContractCheck, ContractDecision, ContractProblem
from node.ledger.contracts.rules import BrokenRules, Deploy, RuleSet, Upgrade, compile_rules

if TYPE_CHECKING:
    # Imported lazily: building the file's schema is slow.
    from node.app.authoring.files.rules.cases import CaseResult
    from node.app.authoring.files.rules.rulesfile import FileProblem, RulesFile
    from node.ledger.contracts.rules import Compiled

TODAY = "Today's decisions for"
"""How the notes begin in which a prompt has the table of decisions."""


@dataclass(frozen=True, slots=True)
class Tested:
    """A contract file that compiled, with the results of its example cases."""

    file: "RulesFile"
    compiled: "Compiled"
    cases: "tuple[CaseResult, ...]"

    @property
    def failed(self) -> "tuple[CaseResult, ...]":
        """The cases whose decision differs from the expected one."""
        return tuple(result for result in self.cases if not result.holds)


@dataclass(frozen=True, slots=True)
class _Examined:
    """A valid contract file, and what this member's ledger says about it."""

    tested: Tested
    decisions: Sequence[ContractDecision] = ()
    notes: Sequence[str] = ()


class InvalidContract(InvalidArgument):
    """A contract file has invalid conditions. `troubles` lists the errors."""

    def __init__(self, file: Path, troubles: "Sequence[FileProblem]") -> None:
        heading = Message.of("{file} cannot be deployed: 1 error to correct", file=file)
        if len(troubles) > 1:
            heading = Message.of("{file} cannot be deployed: {count} errors to correct", file=file, count=len(troubles))
        super().__init__(Message("\n").join([heading, *map(_problem_text, troubles)]))
        self.file = file
        self.troubles = troubles


class FailedCases(InvalidArgument):
    """A contract was not published because some of its example cases failed."""

    def __init__(self, tested: Tested) -> None:
        names = ", ".join(result.case.name for result in tested.failed)
        super().__init__(
            Message.of(
                "nothing was published: {count} of its example cases fail ({names})",
                count=len(tested.failed),
                names=names,
            )
        )
        self.tested = tested


class Contracts:
    """Access contracts. Use `name` for this member's contracts and `owner/name` for others.

    Example::

        if not member.contracts.test("rules.toml").failed:
            await member.contracts.deploy("rules.toml")
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    def test(self, file: Path | str) -> Tested:
        """Compile a TOML contract file and run its example cases. Raises `InvalidContract`."""
        return _tested(Path(file))

    async def check(self, file: Path | str, *, future_members: Sequence[str] = ()) -> ContractCheck:
        """Check a contract's conditions and literals, and list today's decision for each member and operation.

        It needs no daemon. Errors in conditions are returned in `troubles` instead of being raised.

        Args:
            file: The TOML contract file.
            future_members: Names that the rules may use although no such member has joined yet.
        """
        try:
            examined = await run_in_thread(lambda: self._examine(Path(file), future_members))
        except InvalidContract as error:
            troubles = [problem_json(problem) for problem in error.troubles]
            return ContractCheck(valid=False, lines=0, cost=0, troubles=troubles, cases=[], decisions=[], notes=[])
        return {
            "valid": True,
            "lines": len(examined.tested.file.rules.lines),
            "cost": examined.tested.compiled.cost,
            "troubles": [],
            "cases": [case_json(result) for result in examined.tested.cases],
            "decisions": [*examined.decisions],
            "notes": [*examined.notes],
        }

    async def deploy(
        self, file: Path | str, *, future_members: Sequence[str] = (), accept: Sequence[str] = ()
    ) -> Outcome:
        """Publish a contract, which decides requests from the next block on. The arguments are those of `upgrade`.

        Raises:
            InvalidContract: A condition is invalid, or has a literal that its variable cannot have.
            FailedCases: An example case fails.
            FindingError: A rule never decides, because an earlier one matches first.
        """
        examined = await run_in_thread(lambda: self._examine(Path(file), future_members))
        with accepting(accept):
            return await self._publish(examined, "deploy", Deploy(examined.tested.file.rules))

    async def upgrade(
        self,
        file: Path | str,
        *,
        from_height: int | None = None,
        future_members: Sequence[str] = (),
        accept: Sequence[str] = (),
    ) -> Outcome:
        """Publish a new version of a contract, which replaces any scheduled one. Raises the same errors as `deploy`.

        Args:
            file: The TOML contract file.
            from_height: The height at which the version takes effect. Defaults to the next block.
            future_members: Names that the rules may use although no such member has joined yet.
            accept: Findings to go on despite, each as `CODE` or `CODE:COLUMN`. See docs/findings.md.
        """
        examined = await run_in_thread(lambda: self._examine(Path(file), future_members))
        call = Upgrade(examined.tested.file.rules, Height(from_height or 0))
        with accepting(accept):
            return await self._publish(examined, "upgrade", call)

    async def get(self, contract: str, *, version: int | None = None) -> dict[str, Any]:
        """Return a contract with its recent versions, or only `version`. Raises `DaemonRefused` if it is unknown."""
        full = self._session.full_name(contract)
        return await self._session.client.query(topics.CONTRACT, contract=full, version=version)

    async def list(self) -> dict[str, Any]:
        """List all organisations' contracts, with the ledger height at which they were read."""
        return await self._session.client.query(topics.CONTRACTS)

    def _examine(self, file: Path, future_members: Sequence[str]) -> _Examined:
        # Imported lazily: they load every contract.
        from node.app.authoring.files.rules.mistakes import warnings_about
        from node.app.authoring.files.rules.rulesfile import FileProblem
        from node.app.consent.entries.shown import Shown
        from node.app.consent.lifecycle.rule_preview import Preview, known_members, known_texts, unknown_data
        from node.app.consent.lifecycle.store import journal_of
        from node.app.folder.stored_ledger import stored_ledger
        from node.app.folder.vaults import own_records

        future_members = _member_names(future_members)
        folder = Folder(self._session.folder)
        with stored_ledger(folder) as state:
            members = known_members(state)
            if not members:
                note = (
                    "Members' names were not checked, because this folder has no ledger. Name your member with --dir."
                )
                tested = _tested(file)
                return _Examined(tested, notes=[note, *warnings_about(tested.file.rules, {})])
            texts_of = partial(known_texts, state, self._session.settings.org_id)
            tested = _tested(file, {*members, *future_members}, texts_of)
            org = self._session.settings.org_id
            if names := unknown_data(state, org, tested.file.rules):
                words = Message.of(
                    "You have no data set {names}. Correct its name, or add it before you deploy the contract.",
                    names=", ".join(names),
                )
                raise InvalidContract(file, [FileProblem("unknown-data", words)])
            shown = Shown(org, state, journal_of(folder).read(), own_records(folder, org))
            preview = Preview(shown, tested.compiled, future_members, time.time_ns() // 1_000_000)
            return _Examined(tested, tuple(preview.decisions()), tuple(preview.notes()))

    def _rejection(self, method: str, call: Deploy | Upgrade) -> str | None:
        """Why the ledger would reject the call, if it would. Blocks."""
        # Imported lazily: they load every contract.
        from node.app.consent.lifecycle.pending import PendingState
        from node.app.consent.lifecycle.withdrawals import WithdrawalFiles, withdrawal_of
        from node.app.folder.stored_ledger import has_blocks, stored_ledger
        from node.ledger.messages import refusal_message

        if withdrawal_of("rules", method, encode(call)) is not None:
            return None  # A closing takes effect whatever the ledger says.
        folder = Folder(self._session.folder)
        with stored_ledger(folder) as state:
            if not has_blocks(state):
                return None
            pending = PendingState(self._session.settings.org_id, ZERO_DIGEST, state, WithdrawalFiles(folder))
            rejection = pending.rejection("rules", method, encode(call))
        if rejection is None:
            return None
        code, reason = rejection
        return Message(refusal_message("rules", code, reason), f" ({code})")

    async def _publish(self, examined: _Examined, method: str, call: Deploy | Upgrade) -> Outcome:
        tested = examined.tested
        if tested.failed:
            raise FailedCases(tested)
        rejection = await run_in_thread(lambda: self._rejection(method, call))
        # A single approver gets the ledger's own answer at once.
        if rejection is not None and (await self._session.client.status()).get("approvers") == 2:
            raise InvalidArgument(Message.of("nothing was approved: {reason}", reason=rejection))
        rules = call.rules
        rows = [
            (str(number), line.when, word(line.then.name.lower()), line.words)
            for number, line in enumerate(rules.lines, start=1)
        ]
        rows.append(("0", Message.of("otherwise"), word(rules.otherwise.then.name.lower()), rules.otherwise.words))
        start = Message.of("the next block")
        if isinstance(call, Upgrade) and call.from_height:
            start = Message.of("height {height:,}", height=call.from_height)
        subject = Message.of(
            "{name} decides requests for {data} from {start} on",
            name=rules.name,
            data=", ".join(rules.data),
            start=start,
        )
        dates = [Message.of("dates.{name} is {time}.", name=date.name, time=iso(date.time_ms)) for date in rules.dates]
        notes = (*_decision_notes(examined.decisions), *dates, *examined.notes)
        if isinstance(call, Upgrade) and rejection is None:
            # A colleague may have published a version since this file was written.
            latest = max(version["version"] for version in (await self.get(rules.name))["history"])
            notes = (Message.of("This replaces version {version}.", version=latest), *notes)
        self._session.confirm(Question(tuple(rows), subject, ("line", "when", "then", "reason"), notes=notes))
        return await self._session.submit("rules", method, call)


def second_notes(session: Session, rules: RuleSet) -> tuple[str, ...]:
    """The decisions and notes for the second approver, as they are now. Blocks."""
    # Imported lazily: they load every contract.
    from node.api.oversight.stopping import shown_to
    from node.app.consent.lifecycle.rule_preview import Preview

    try:
        compiled = compile_rules(rules)
    except BrokenRules as broken:
        return (broken.reason,)
    with shown_to(session) as shown:
        preview = Preview(shown, compiled, (), time.time_ns() // 1_000_000)
        return (*_decision_notes(tuple(preview.decisions())), *preview.notes())


def decision_rows(decisions: Sequence[ContractDecision]) -> Iterator[tuple[str, str, str, dict[str, str]]]:
    """The rows of the table: the data set, the member, the purpose in words, and the decision by operation."""
    specific = {(_data_title(entry), entry["member"]) for entry in decisions if entry["purpose"] is not None}
    rows = groupby(decisions, lambda entry: (_data_title(entry), entry["member"], entry["purpose"]))
    for (data, member, purpose), row in rows:
        if purpose is not None:
            words = f'"{purpose}"'
        elif (data, member) in specific:
            words = Message.of("other")
        else:
            words = Message.of("any")
        yield data, member, words, {entry["operation"]: entry["decision"] for entry in row}


def problem_json(problem: "FileProblem") -> ContractProblem:
    """An error in a contract file, as JSON."""
    position = problem.spot
    return {
        "code": problem.code,
        "words": problem.words,
        "rule": problem.rule or None,
        "line": None if position is None else position.line,
        "column": None if position is None else position.column,
        "text": "" if position is None else position.text,
    }


def case_json(result: "CaseResult") -> ContractCase:
    """The result of a test case, as JSON."""
    decision = result.decision
    return {
        "case": result.case.name,
        "expect": result.case.expect,
        "decision": decision.outcome.name.lower(),
        "line": decision.line,
        "code": decision.code,
        "words": decision.words,
        "holds": result.holds,
    }


def _problem_text(problem: "FileProblem") -> str:
    if not problem.rule:
        return problem.words
    return Message.of("rule {number}: {problem}", number=problem.rule, problem=problem.words)


def _data_title(entry: ContractDecision) -> str:
    versions = ", ".join(f"v{number}" for number in entry["earlier_versions"])
    return f"{entry['data']} {versions}".rstrip()


def _decision_notes(decisions: Sequence[ContractDecision]) -> Iterator[str]:
    for data, member, purpose, by_operation in decision_rows(decisions):
        cells = [Message(word(decision), " ", word(operation)) for operation, decision in by_operation.items()]
        yield Message.of(
            "Today's decisions for {member} on {data} (purpose: {purpose}): {cells}.",
            member=member,
            data=data,
            purpose=purpose,
            cells=Message(", ").join(cells),
        )


def _member_names(names: Sequence[str]) -> Sequence[str]:
    names = [names] if isinstance(names, str) else names
    for name in names:
        if not is_org_id(name):
            raise InvalidArgument(
                Message.of(
                    "{name!r} cannot be a member's name: write one name, in lower case and without spaces", name=name
                )
            )
    return names


def _tested(
    file: Path,
    members: Collection[str] | None = None,
    texts_of: Callable[[RuleSet], Mapping[str, Collection[str]]] = lambda _: {},
) -> Tested:
    from node.app.authoring.files.rules.cases import run_cases
    from node.app.authoring.files.rules.rulesfile import check_rules, read_rules

    rules_file = read_rules(file)
    compiled, problems = check_rules(rules_file, members, texts_of(rules_file.rules))
    if problems or compiled is None:
        raise InvalidContract(file, problems)
    return Tested(rules_file, compiled, tuple(run_cases(rules_file, compiled)))
