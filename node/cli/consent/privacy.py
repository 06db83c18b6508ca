"""`lepton privacy`: set and show the privacy budgets of data sets."""

from typing import Annotated

import typer

from node.app.text.budgets import further_jobs
from node.base.ml.accounting import epsilon_of
from node.cli.basics import CommandError, Json, WithDerived, Yes, print_json, print_table, print_text, suggest
from node.cli.common import call_member, publish
from node.edge.rpc.privacy_shapes import JobUse, PrivacyBudget
from node.learning.spec.privacy import describe_unit

commands = typer.Typer(
    no_args_is_help=True,
    help="Limit what training and statistics may reveal about your data.\n\nA data set with a privacy budget can be "
    "used only by jobs and studies with differential privacy. The ledger charges each job when it is approved and each "
    "query when it is asked, and rejects an overdraft.",
)

OwnDataSet = Annotated[str, typer.Argument(help="The name of one of your registered data sets.")]
Recipient = Annotated[str, typer.Option(help="The other member.")]


@commands.command()
def budget(
    context: typer.Context,
    dataset: OwnDataSet,
    epsilon: Annotated[
        float | None, typer.Option(help="The ε of all jobs and queries together, including those already charged.")
    ] = None,
    delta: Annotated[
        float | None, typer.Option(help="The δ at which ε holds. Default: the current budget's, or 1e-5.")
    ] = None,
    unit: Annotated[
        str | None,
        typer.Option(
            metavar="COLUMN",
            help="The column that identifies a person, so that ε covers all of a person's rows. Jobs must have this "
            "unit. Default: the current unit, or rows.",
        ),
    ] = None,
    remove: Annotated[bool, typer.Option("--remove", help="Remove the budget and all its restrictions.")] = False,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Set or change a data set's privacy budget.

    All its versions and grantees share the budget. Your daemon then releases its key to nobody, and holds the results
    of other members' tasks on it for your review. Jobs that were approved earlier continue without it.

    The unit cannot change once a job has spent anything, even if the budget is removed and set again.

    Example: lepton privacy budget patients --epsilon 8 --unit patient_id
    """
    if remove and epsilon is None and delta is None and unit is None:
        done = f"Removed the privacy budget of {dataset}."
        publish(context.obj, lambda member: member.privacy.remove_budget(dataset), yes=yes, json=json, done=done)
        return
    if remove or epsilon is None:
        raise CommandError("specify either --epsilon, such as --epsilon 8, or --remove")
    publish(
        context.obj,
        lambda member: member.privacy.set_budget(dataset, epsilon=epsilon, delta=delta, unit=unit),
        yes=yes,
        json=json,
        done=f"Set the privacy budget of {dataset} to ε = {epsilon:g}{_per(unit)}. To use it, approve a private "
        f"job or study with --dataset {dataset}.",
    )


@commands.command()
def show(
    context: typer.Context,
    dataset: Annotated[
        str, typer.Argument(help="A data set: OWNER/NAME, or NAME for your own. Default: all that have a budget.")
    ] = "",
    json: Json = False,
) -> None:
    """Show privacy budgets, what each job and query spent, and who has the key.

    A running job shows its whole charge. A job that has ended shows only the rounds in which the participant
    committed to an update.

    The ε of several jobs together is less than the sum of theirs: a budget of 8 pays for three jobs with ε = 4.

    Example: lepton privacy show patients
    """
    budgets = call_member(context.obj, lambda member: member.privacy.show(dataset))
    if json:
        print_json(budgets)
    elif not budgets:
        print_text(
            f"{f'{dataset} has no' if dataset else 'No data set has a'} privacy budget. The owner sets one with: "
            f"{suggest('privacy budget')} {dataset or 'DATASET'} --epsilon 8"
        )
        if dataset:
            _print_holders(call_member(context.obj, lambda member: member.privacy.holders(dataset)))
    else:
        for entry in budgets:
            _print_budget(entry)
    if dataset and not json:
        for warning in call_member(context.obj, lambda member: member.privacy.copies(dataset)):
            print_text(warning)


@commands.command()
def release_key(
    context: typer.Context, dataset: OwnDataSet, to: Recipient, yes: Yes = False, json: Json = False
) -> None:
    """Let a member fetch a data set despite its privacy budget.

    The member also needs a download or train grant. Its jobs are charged, but the budget cannot limit what else it does
    with the rows.

    Example: lepton privacy release-key patients --to east
    """
    done = f"{to} can fetch {dataset} under a download or train grant."
    publish(context.obj, lambda member: member.privacy.release_key(dataset, to), yes=yes, json=json, done=done)


@commands.command()
def withhold_key(
    context: typer.Context, dataset: OwnDataSet, to: Recipient, with_derived: WithDerived = False, json: Json = False
) -> None:
    """Undo release-key. What the member has already received cannot be taken back.

    Example: lepton privacy withhold-key patients --to east
    """
    done = f"{to} can no longer fetch {dataset}."
    publish(
        context.obj,
        lambda member: member.privacy.withhold_key(dataset, to, with_derived=with_derived),
        json=json,
        done=done,
    )


def _per(unit: str | None) -> str:
    return "" if unit is None else f" per {describe_unit(unit)}"


def _cells(use: JobUse) -> tuple[str, str, str, str]:
    return use["job"][:12], use["name"], use["org"], use["state"]


def _print_holders(holders: dict[str, list[str]]) -> None:
    for data, orgs in holders.items():
        print_text(f"Have its rows through {data}: {', '.join(orgs)}")


def _print_budget(entry: PrivacyBudget) -> None:
    data = entry["data"]
    if entry.get("own_limit") == 0:
        spent = epsilon_of(entry["own_spent"], entry["delta"])
        print_text(f"{data}: the budget is stopped, so no job or study can use the data set until you set one.")
        print_text(f"Released ε = {spent:g} at δ = {entry['delta']:g}{_per(entry['unit'])}.")
    else:
        _print_totals(entry)
    rows = [(*_cells(use), f"{use['epsilon']:g}", f"{use['cost'] / entry['limit']:.1%}") for use in entry["charges"]]
    rows += [(*_cells(use), "not covered", "") for use in entry["uncharged_jobs"]]
    if rows:
        print_table("", ["job or query", "name", "participant", "state", "ε", "share of the budget"], rows)
    if sum(use["cost"] for use in entry["charges"]) < entry["spent"]:
        print_text(
            f"Not all charges are shown. To see more: {suggest('privacy show')} {data}, or {suggest('audit')} --data "
            f"{data}"
        )
    if entry["key_holders"]:
        print_text(f"Not bound by the budget, because they have the rows or a key: {', '.join(entry['key_holders'])}")
    _print_holders({name: orgs for name, orgs in entry.get("holders", {}).items() if name != data})
    if entry["key_recipients"]:
        recipients = ", ".join(entry["key_recipients"])
        print_text(f"May fetch the rows despite the budget, if they also have a grant: {recipients}")
    if not entry["key_holders"] and not entry["key_recipients"]:
        print_text("No other member has the key.")


def _print_totals(entry: PrivacyBudget) -> None:
    data = entry["data"]
    remaining = 1 - entry["spent"] / entry["limit"]
    source = ""
    if "own_limit" in entry:
        remaining = min(remaining, max(entry["own_limit"] - entry["own_spent"], 0) / entry["limit"])
        source = "" if entry["own_limit"] == entry["limit"] else " on the ledger"
    print_text(f"{data}: budget ε = {entry['epsilon']:g} at δ = {entry['delta']:g}{_per(entry['unit'])}{source}")
    print_text(f"Spent ε = {entry['spent_epsilon']:g}. {remaining:.0%} remains: {further_jobs(entry['next_epsilon'])}.")
    if "own_limit" in entry:
        limit = epsilon_of(entry["own_limit"], entry["delta"])
        spent = epsilon_of(entry["own_spent"], entry["delta"])
        print_text(f"By this member's own journal, which also applies: budget ε = {limit:g}, released ε = {spent:g}.")
