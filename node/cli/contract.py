"""`lepton contract`: write, test and deploy an organisation's own rules for who may use its data."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from node.api import Member
from node.api.contracts import FailedCases, InvalidContract, Tested
from node.app.common.timestamps import iso
from node.base.types import is_data_name
from node.cli.common import (
    INTEGER_MAX,
    CommandError,
    Json,
    Yes,
    ask,
    console,
    print_json,
    print_table,
    publish,
    say_more,
)
from node.ledger.contracts.rules import VARIABLES

if TYPE_CHECKING:
    # Imported only in the functions that use it, because building the file's schema takes time.
    from node.app.formats.rules.cases import CaseResult
    from node.app.formats.rules.rulesfile import FileProblem

commands = typer.Typer(
    no_args_is_help=True,
    help="Your own rules for who may use your data sets: a list of conditions that decide every request at once. All "
    "members can read every version that you deploy, for ever. The example cases in the file are not published.",
)

File = Annotated[Path, typer.Argument(help="The contract's file (TOML).")]
_CASES_SHOWN_MAX = 1_000


@commands.command()
def new(
    out: Annotated[Path | None, typer.Argument(help="The file to write (default: TEMPLATE.toml).")] = None,
    template: Annotated[str | None, typer.Option(help="The template to use. Without it, all are listed.")] = None,
    name: Annotated[str | None, typer.Option(help="The contract's name (default: the file's name).")] = None,
    data: Annotated[str | None, typer.Option(help="Which of your data sets the contract is for.")] = None,
) -> None:
    """Write a new contract from a template, or list the templates.

    Example: lepton contract new patients-access.toml --template by-requester --data patients
    """
    from node.app.formats.rules.templates import TEMPLATES, template_text

    if template is None:
        print_table("templates", ["template", "who may have the data"], list(TEMPLATES.items()))
        return
    if template not in TEMPLATES:
        raise CommandError(f"there is no template {template!r}; choose one of: {', '.join(TEMPLATES)}")
    target = out or Path(f"{template}.toml")
    if target.exists():
        raise CommandError(f"{target} exists already; name another file")
    called = name or target.stem.lower()
    for what, text in (("contract", called), ("data set", data)):
        if text is not None and not is_data_name(text):
            raise CommandError(f"{text!r} cannot name a {what}: use 1 to 63 characters of a-z, 0-9, '.', '-' and '_'")
    target.write_text(template_text(template, name=called, data=data), "utf-8")
    console.print(f"wrote {target}. Edit it, then run: lepton contract test {target}")


@commands.command()
def check(file: File, json: Json = False) -> None:
    """Parse and type-check every condition, and show line and column of each error. The daemon need not run.

    Example: lepton contract check patients-access.toml
    """
    with _pointed(as_json=json):
        tested = Member(Path()).contracts.test(file)
    read, compiled = tested.file, tested.compiled
    if json:
        print_json({"valid": True, "lines": len(read.rules.lines), "cost": compiled.cost, "troubles": []})
        return
    console.print(
        f"{file}: {len(read.rules.lines)} rules and a default are valid; "
        f"a decision takes at most {compiled.cost:,} steps; {len(read.cases)} cases to test"
    )


@commands.command()
def variables(json: Json = False) -> None:
    """List the variables that conditions can use.

    Example: lepton contract variables
    """
    kinds = {name: type(kind).__name__.lower() for name, kind in VARIABLES.items()}
    if json:
        print_json(kinds)
        return
    print_table("variables for conditions", ["variable", "type"], [*kinds.items(), ("dates.<name>", "number")])
    console.print("Times are numbers: milliseconds since 1970, like now_ms.")
    console.print(
        "If a request names no agreement, agreement.present is false and the other agreement.* variables do not exist. "
        "A condition that uses one of them then refuses the request: begin such a condition with agreement.present &&",
        soft_wrap=True,
    )


@commands.command(name="test")
def try_cases(file: File, json: Json = False) -> None:
    """Run the example cases in the file, without a network, and show which rule decided. Exit code 1 if one fails.

    Example: lepton contract test patients-access.toml
    """
    with _pointed(as_json=json):
        tested = Member(Path()).contracts.test(file)
    results, failed = tested.cases, tested.failed
    if json:
        print_json(
            {"passed": len(results) - len(failed), "failed": len(failed), "cases": [_case_json(r) for r in results]}
        )
    else:
        _show_cases(tested)
    if failed:
        raise CommandError(f"{len(failed)} of {len(results)} cases are not decided as expected")
    if not results:
        raise CommandError(f"{file} has no cases: add a [[case]] for each decision that you expect")


@commands.command()
def deploy(context: typer.Context, file: File, yes: Yes = False, json: Json = False) -> None:
    """Publish a contract on the ledger, if its example cases pass. It decides requests from the next block on.

    Example: lepton --dir cleveland contract deploy patients-access.toml
    """
    with _pointed(as_json=json):
        publish(context.obj, lambda member: member.contracts.deploy(file), yes=yes, json=json)


@commands.command()
def upgrade(
    context: typer.Context,
    file: File,
    from_height: Annotated[
        int | None,
        typer.Option(min=1, max=INTEGER_MAX, help="The first height at which it decides (default: the next block)."),
    ] = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Publish a new version of your contract. The earlier versions remain on the ledger.

    Example: lepton --dir cleveland contract upgrade patients-access.toml --from-height 5000
    """
    with _pointed(as_json=json):
        publish(context.obj, lambda member: member.contracts.upgrade(file, from_height=from_height), yes=yes, json=json)


@commands.command(name="list")
def list_contracts(context: typer.Context, json: Json = False) -> None:
    """List the contracts of all organisations.

    Example: lepton --dir cleveland contract list
    """
    found = ask(context.obj, lambda member: member.contracts.list())
    if json:
        print_json(found)
        return
    rows = [
        (
            one["contract"],
            "-" if one["in_force"] is None else one["in_force"],
            ", ".join(f"{c['version']} from {c['from_height']:,}" for c in one["to_come"]),
            one["lines"],
            ", ".join(one["data"]),
        )
        for one in found["contracts"]
    ]
    print_table(f"contracts at height {found['height']:,}", ["contract", "in force", "to come", "rules", "data"], rows)


Contract = Annotated[str, typer.Argument(help="The contract: owner/name, or the name alone if it is yours.")]


@commands.command()
def show(
    context: typer.Context,
    contract: Contract,
    version: Annotated[
        int | None, typer.Option(min=1, max=INTEGER_MAX, help="Which version (default: the one in force).")
    ] = None,
    json: Json = False,
) -> None:
    """Show a contract: its conditions in order, and its default.

    Example: lepton --dir cleveland contract show patients-access
    """
    found = ask(context.obj, lambda member: member.contracts.get(contract, version=version))
    number = version or found["in_force"] or found["versions"]
    shown = next((one for one in found["history"] if one["version"] == number), None)
    if shown is None:
        raise CommandError(f"{found['contract']} has no version {number}; it has {found['versions']}")
    if json:
        print_json(shown)
        return
    rows = [(str(i), line["when"], line["then"], line["words"]) for i, line in enumerate(shown["lines"], start=1)]
    rows.append(("0", "otherwise", shown["otherwise"]["then"], shown["otherwise"]["words"]))
    title = (
        f"{found['contract']}, version {number}, from height {shown['from_height']:,}, over {', '.join(shown['data'])}"
    )
    print_table(title, ["line", "when", "then", "words"], rows)
    if shown["dates"]:
        print_table("dates", ["name", "moment"], [(f"dates.{name}", iso(ms)) for name, ms in shown["dates"].items()])


@commands.command()
def history(context: typer.Context, contract: Contract, json: Json = False) -> None:
    """List a contract's newest versions: the height from which each decides, and when it was deployed.

    Example: lepton --dir cleveland contract history patients-access
    """
    found = ask(context.obj, lambda member: member.contracts.get(contract))
    if json:
        print_json(found)
        return
    coming = {one["version"] for one in found["to_come"]}
    rows = [
        (
            one["version"],
            one["from_height"],
            "in force" if one["version"] == found["in_force"] else "to come" if one["version"] in coming else "past",
            iso(one["deployed_ms"]),
            len(one["lines"]),
            one["transaction"],
        )
        for one in found["history"]
    ]
    columns = ["version", "from height", "", "deployed", "rules", "transaction"]
    print_table(f"{found['contract']} at height {found['height']:,}", columns, rows)
    say_more(rows, "lepton contract show NAME --version NUMBER")


@contextmanager
def _pointed(*, as_json: bool) -> Iterator[None]:
    """Show each error in a contract's file, and what its example cases gave where they fail."""
    try:
        yield
    except InvalidContract as error:
        if as_json:
            print_json({"valid": False, "troubles": [_trouble_json(trouble) for trouble in error.troubles]})
        else:
            for trouble in error.troubles:
                _point(error.file, trouble)
        raise
    except FailedCases as error:
        if not as_json:
            _show_cases(error.tested)
        raise


def _point(file: Path, trouble: "FileProblem") -> None:
    spot, rule = trouble.spot, f"rule {trouble.rule}: " if trouble.rule else ""
    where = f"{file}:{spot.line}:{spot.column}" if spot is not None else f"{file}"
    typer.echo(f"{where}: {rule}{trouble.words} ({trouble.code})", err=True)
    if spot is not None:
        typer.echo(f"    {spot.text}\n    {' ' * (spot.column - 1)}^", err=True)


def _trouble_json(trouble: "FileProblem") -> dict[str, Any]:
    spot = trouble.spot
    return {
        "code": trouble.code,
        "words": trouble.words,
        "rule": trouble.rule or None,
        "line": None if spot is None else spot.line,
        "column": None if spot is None else spot.column,
    }


def _show_cases(tested: Tested) -> None:
    read, rows = tested.file, []
    for result in tested.cases[:_CASES_SHOWN_MAX]:
        decision, case = result.decision, result.case
        decided = f"line {decision.line}" if decision.line else "the default"
        when = read.rules.lines[decision.line - 1].when if decision.line else "otherwise"
        expected = case.expect if case.line is None else f"{case.expect}, {case.line}"
        said = decision.outcome.name.lower()
        cells = (case.name, case.requester, expected, said, decided, when, "" if result.holds else "FAILS")
        rows.append(cells)
    columns = ["case", "requester", "expects", "decides", "by", "when", ""]
    print_table(f"{read.path}: {read.rules.name}", columns, rows)


def _case_json(result: "CaseResult") -> dict[str, Any]:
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
