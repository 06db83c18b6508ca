"""`lepton contract`: write, test and deploy an organisation's data access rules."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated, NoReturn

import typer

from node.api import Member, Outcome, Question
from node.api.contracts import TODAY, FailedCases, InvalidContract, case_json, decision_rows, problem_json
from node.app.text.timestamps import iso
from node.app.text.units import counted
from node.base.types import is_data_name
from node.cli.basics import (
    INTEGER_MAX,
    Accept,
    CommandError,
    Json,
    MemberFolder,
    Yes,
    print_json,
    print_note,
    print_table,
    print_text,
    sanitize,
    suggest,
)
from node.cli.common import call_member, report, require_confirmation
from node.cli.daemon import print_truncation_hint
from node.edge.rpc.contract_shapes import ContractCase, ContractCheck, ContractProblem
from node.ledger.contracts.rules import VARIABLES

commands = typer.Typer(
    no_args_is_help=True,
    help="Write rules that decide data access requests automatically.\n\nA contract is an ordered list of CEL "
    "conditions for your data sets. Every version that you deploy is permanently visible to all members. The test "
    "cases in the file are not published.",
)

File = Annotated[Path, typer.Argument(help="The contract file (TOML).")]
FutureMembers = Annotated[
    list[str] | None,
    typer.Option("--future-member", help="A member that the rules name but that has yet to join. Repeatable."),
]
_CASES_SHOWN_MAX = 1_000


@commands.command()
def new(
    out: Annotated[
        Path | None, typer.Argument(help="The file to write (default: the template's name plus .toml).")
    ] = None,
    template: Annotated[str | None, typer.Option(help="The template to use. Omit it to list the templates.")] = None,
    name: Annotated[str | None, typer.Option(help="The contract's name (default: the file's name).")] = None,
    data: Annotated[str | None, typer.Option(help="The data set that the contract governs.")] = None,
) -> None:
    """Create a contract from a template, or list the templates.

    Example: lepton contract new patients-access.toml --template by-requester --data patients
    """
    from node.app.authoring.files.rules.templates import TEMPLATES, template_text

    if template is None:
        print_table("Templates", ["template", "who gets access"], list(TEMPLATES.items()))
        return
    if template not in TEMPLATES:
        raise CommandError(f"unknown template {template!r}; choose one of: {', '.join(TEMPLATES)}")
    target = out or Path(f"{template}.toml")
    if target.exists():
        raise CommandError(f"{target} already exists; choose another file")
    contract_name = name or target.stem.lower()
    for kind, text in (("contract", contract_name), ("data set", data)):
        if text is not None and not is_data_name(text):
            raise CommandError(f"invalid {kind} name {text!r}: use 1 to 63 characters of a-z, 0-9, '.', '-' and '_'")
    target.write_text(template_text(template, name=contract_name, data=data), "utf-8")
    print_text(f"Wrote {target}. Edit it, then run: {suggest('contract test')} {target}")


@commands.command()
def check(context: typer.Context, file: File, future_members: FutureMembers = None, json: Json = False) -> None:
    """Check a contract's conditions, and show what it would decide today.

    Reports the line and column of each error, such as a misspelt operation or member, or an implausible time. Works
    offline. Members' names and today's decisions need your member's folder.

    Example: lepton contract check patients-access.toml
    """
    checked = _check(context.obj, file, future_members or [], json=json)
    if json:
        print_json(checked)
        return
    print_text(
        f"{file} is valid: {counted(checked['lines'], 'rule')} and a default, "
        f"at most {counted(checked['cost'], 'step')} per decision, {counted(len(checked['cases']), 'test case')}."
    )
    print_text(f"To run the test cases: {suggest('contract test')} {file}")


@commands.command()
def variables(json: Json = False) -> None:
    """List the variables that conditions can use.

    Example: lepton contract variables
    """
    kinds = {name: type(kind).__name__.lower() for name, kind in VARIABLES.items()}
    if json:
        print_json(kinds)
        return
    print_table("Variables", ["variable", "type"], [*kinds.items(), ("dates.<name>", "number")])
    print_text("Times, such as now_ms, are milliseconds since the Unix epoch.")
    print_text(
        "For a request without an agreement, agreement.present is false and the other agreement.* variables are "
        "undefined. Using one then refuses the request, so begin such a condition with agreement.present &&",
    )
    print_text("Likewise, budget.percent_left (0 to 100) is defined only if budget.present is true.")


@commands.command(name="test")
def run_cases(context: typer.Context, file: File, future_members: FutureMembers = None, json: Json = False) -> None:
    """Run a contract's test cases.

    Shows which rule decided each case, and exits with code 1 if any fails. Works offline. With --remote, the server
    runs them, and also checks members' names.

    Example: lepton contract test patients-access.toml
    """
    results = _run_cases(context.obj, file, future_members or [], json=json)
    failed = [result for result in results if not result["holds"]]
    if json:
        print_json({"passed": len(results) - len(failed), "failed": len(failed), "cases": results})
    else:
        _show_cases(file, results)
    if failed:
        raise CommandError(f"{len(failed)} of {counted(len(results), 'test case')} failed")
    if not results:
        raise CommandError(f"{file} has no test cases: add a [[case]] for each decision that you expect")
    if not json:
        print_text(f"{counted(len(results), 'test case')} passed. To publish, run: {suggest('contract deploy')} {file}")


@commands.command()
def deploy(
    context: typer.Context,
    file: File,
    future_members: FutureMembers = None,
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Publish a contract on the ledger.

    It must pass `contract check` and its test cases. Shows today's decisions first. It takes effect in the next block.

    Example: lepton contract deploy patients-access.toml
    """
    done = f"Deployed {file}. It decides requests from the next block on."
    future = future_members or []
    checked = _check(context.obj, file, future, json=json)
    outcome = _publish(
        context.obj,
        lambda member: member.contracts.deploy(file, future_members=future, accept=accept or ()),
        checked,
        yes=yes,
        json=json,
    )
    report(outcome, as_json=json, done=done)


@commands.command()
def upgrade(
    context: typer.Context,
    file: File,
    from_height: Annotated[
        int | None,
        typer.Option(min=1, max=INTEGER_MAX, help="The height at which it takes effect (default: the next block)."),
    ] = None,
    future_members: FutureMembers = None,
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Publish a new version of a contract.

    It is checked like a new contract, and replaces any scheduled version. Earlier versions remain on the ledger.

    Example: lepton contract upgrade patients-access.toml --from-height 5000
    """
    start = "the next block" if from_height is None else f"height {from_height}"
    done = f"Deployed {file} as a new version. It decides requests from {start} on."
    future = future_members or []
    checked = _check(context.obj, file, future, json=json)
    outcome = _publish(
        context.obj,
        lambda member: member.contracts.upgrade(
            file, from_height=from_height, future_members=future, accept=accept or ()
        ),
        checked,
        yes=yes,
        json=json,
    )
    report(outcome, as_json=json, done=done)


@commands.command(name="list")
def list_contracts(context: typer.Context, json: Json = False) -> None:
    """List the contracts of all members.

    Example: lepton contract list
    """
    listing = call_member(context.obj, lambda member: member.contracts.list())
    if json:
        print_json(listing)
        return
    rows = [
        (
            entry["contract"],
            entry["status"],
            entry["in_force"] or "-",
            ", ".join(f"{c['version']} from {c['from_height']:,}" for c in entry["to_come"]),
            entry["lines"],
            ", ".join(entry["data"]),
        )
        for entry in listing["contracts"]
    ]
    columns = ["contract", "status", "version in force", "scheduled", "rules", "data"]
    print_table(f"Contracts at height {listing['height']:,}", columns, rows)


Contract = Annotated[str, typer.Argument(help="The contract: owner/name, or just the name if it is yours.")]


@commands.command()
def show(
    context: typer.Context,
    contract: Contract,
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="The version to show (default: the active one).")
    ] = None,
    json: Json = False,
) -> None:
    """Show a contract's rules and its default.

    Example: lepton contract show patients-access
    """
    details = call_member(context.obj, lambda member: member.contracts.get(contract, version=version))
    number = version or details["in_force"] or details["versions"]
    selected = next((entry for entry in details["history"] if entry["version"] == number), None)
    if selected is None:
        raise CommandError(f"{details['contract']} has no version {number}; the latest is {details['versions']}")
    if json:
        print_json(selected)
        return
    rows = [(str(i), line["when"], line["then"], line["words"]) for i, line in enumerate(selected["lines"], start=1)]
    rows.append(("0", "otherwise", selected["otherwise"]["then"], selected["otherwise"]["words"]))
    data = ", ".join(selected["data"])
    title = f"{details['contract']}, version {number}, from height {selected['from_height']:,}, for {data}"
    print_table(title, ["line", "when", "then", "reason"], rows)
    if details.get("stopped_here"):
        print_text(f"This contract is stopped here. To deploy a new version, run: {suggest('contract upgrade')} FILE")
    if selected["dates"]:
        print_table("Dates", ["name", "time"], [(f"dates.{name}", iso(ms)) for name, ms in selected["dates"].items()])


@commands.command()
def history(context: typer.Context, contract: Contract, json: Json = False) -> None:
    """List a contract's recent versions.

    Example: lepton contract history patients-access
    """
    details = call_member(context.obj, lambda member: member.contracts.get(contract))
    if json:
        print_json(details)
        return
    rows = [
        (
            entry["version"],
            entry["from_height"],
            entry["status"],
            iso(entry["deployed_ms"]),
            len(entry["lines"]),
            entry["transaction"],
        )
        for entry in details["history"]
    ]
    columns = ["version", "from height", "status", "deployed", "rules", "transaction"]
    print_table(f"{details['contract']} at height {details['height']:,}", columns, rows)
    print_truncation_hint(rows, f"{suggest('contract show')} NAME --version NUMBER")


def _check(folder: MemberFolder, file: Path, future_members: Sequence[str], *, json: bool) -> ContractCheck:
    """Print today's decisions. Raises `CommandError` after printing the errors of an invalid contract."""
    checked = call_member(folder, lambda member: member.contracts.check(file, future_members=future_members))
    if not checked["valid"]:
        _fail(file, checked["troubles"], json=json)
    if not json:
        operations = dict.fromkeys(entry["operation"] for entry in checked["decisions"])
        tables: dict[str, list[tuple[str, ...]]] = {}
        for data, member, purpose, by_operation in decision_rows(checked["decisions"]):
            tables.setdefault(data, []).append((member, purpose, *by_operation.values()))
        for data, rows in tables.items():
            print_table(f"{TODAY} {data}", ["member", "purpose", *operations], rows)
        for note in checked["notes"]:
            print_note(note)
    return checked


def _publish(
    folder: MemberFolder, call: Callable[[Member], Awaitable[Outcome]], checked: ContractCheck, *, yes: bool, json: bool
) -> Outcome:
    """Deploy or upgrade, with a prompt that doesn't repeat what `_check` has printed."""

    def confirm(question: Question) -> None:
        if not json:
            notes = (note for note in question.notes if not note.startswith(TODAY) and note not in checked["notes"])
            question = replace(question, notes=tuple(notes))
        require_confirmation(question, yes=yes, json=json)

    try:
        return call_member(folder, call, json=json, confirm=confirm)
    except FailedCases as error:
        if not json:
            _show_cases(error.tested.file.path, checked["cases"])
        raise


def _fail(file: Path, problems: Sequence[ContractProblem], *, json: bool) -> NoReturn:
    if json:
        print_json({"valid": False, "troubles": problems})
    else:
        for problem in problems:
            _print_problem(file, problem)
    raise CommandError(f"{file} cannot be deployed: {counted(len(problems), 'error')} to correct")


def _print_problem(file: Path, problem: ContractProblem) -> None:
    column = problem["column"]
    where = str(file) if column is None else f"{file}:{problem['line']}:{column}"
    rule = f"rule {problem['rule']}: " if problem["rule"] else ""
    typer.echo(sanitize(f"{where}: {rule}{problem['words']} ({problem['code']})"), err=True)
    if column is not None:
        typer.echo(f"    {sanitize(problem['text'])}\n    {' ' * (column - 1)}^", err=True)


def _run_cases(folder: MemberFolder, file: Path, future_members: Sequence[str], *, json: bool) -> list[ContractCase]:
    if folder.remote:
        # The small client cannot evaluate conditions.
        checked = call_member(folder, lambda member: member.contracts.check(file, future_members=future_members))
        if not checked["valid"]:
            _fail(file, checked["troubles"], json=json)
        return checked["cases"]
    try:
        return [case_json(result) for result in Member(Path()).contracts.test(file).cases]
    except InvalidContract as error:
        _fail(file, [problem_json(problem) for problem in error.troubles], json=json)


def _show_cases(file: Path, results: Sequence[ContractCase]) -> None:
    # Imported lazily: building the file's schema is slow.
    from node.app.authoring.files.rules.rulesfile import read_rules

    parsed = read_rules(file)
    rows = []
    for case, result in zip(parsed.cases[:_CASES_SHOWN_MAX], results, strict=False):
        line = result["line"]
        decided = f"line {line}" if line else "the default"
        when = parsed.rules.lines[line - 1].when if line else "otherwise"
        expected = case.expect if case.line is None else f"{case.expect}, {case.line}"
        verdict = "ok" if result["holds"] else "FAILED"
        rows.append((case.name, case.requester, expected, result["decision"], decided, when, verdict))
    columns = ["case", "requester", "expected", "actual", "decided by", "condition", "result"]
    print_table(f"{parsed.path}: {parsed.rules.name}", columns, rows)
