"""`lepton model card`, and the part of `lepton verify` that checks a card."""

import codecs
import dataclasses
import shlex
from pathlib import Path
from typing import Annotated

import typer

from node.base.messages import Message
from node.cli.basics import Accept, CommandError, print_json, print_note, print_table, print_text, sanitize, write_out
from node.cli.common import call_member


def card(
    context: typer.Context,
    job: Annotated[str, typer.Argument(help="The id or prefix of a job that has ended.")],
    out: Annotated[Path, typer.Option("--out", "-o", help="The HTML file to write.")] = Path("card.html"),
    evaluate: Annotated[
        bool, typer.Option("--evaluate", help="Add metrics, and ROC and calibration plots, on your validation rows.")
    ] = False,
    data: Annotated[Path | None, typer.Option(help="Like --evaluate, but on this labelled file.")] = None,
    compare: Annotated[
        bool, typer.Option("--compare", help="Like --evaluate, and train local-only and fine-tuned models to compare.")
    ] = False,
    accept: Accept = None,
) -> None:
    """Write a printable model card that an auditor can verify offline.

    The card shows the job's terms, protections and metrics, and each member's row count, contribution and incidents.
    It embeds Merkle proofs of these ledger records, which `lepton verify` checks against the genesis file.

    For trees, it shows the pooled losses and feature importances instead of metrics and contributions. They are checked
    against the model file.

    Results on your own rows are included only on request, and are marked as not verifiable.

    Example: lepton model card 3f9a --out card.html
    """
    if out.suffix.lower() not in (".html", ".htm", ""):
        raise CommandError(f"a model card is an HTML file, so name it like card.html, not {out.name}")
    page = call_member(
        context.obj,
        lambda member: member.model_cards.create(
            job, evaluate=evaluate, data=data, compare=compare, accept=accept or ()
        ),
    )
    write_out(out, page)
    if evaluate or compare or data is not None:
        print_note("The card has exact results on your own rows, which no privacy protection covers.")
    print_text(
        f"Wrote {out}. To verify it, run: lepton verify {shlex.quote(str(out))} --model FILE --genesis genesis.json"
    )


def is_html(path: Path) -> bool:
    """Whether a file starts like HTML rather than like a JSON proof. A pipe is not read, since that consumes it."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(256).removeprefix(codecs.BOM_UTF8).lstrip().startswith(b"<")


def show_verified_card(path: Path, genesis: Path, model: Path | None, *, as_json: bool) -> None:
    """Verify a card, and print what it proves and what it does not."""
    # Imported here because it loads NumPy, which would slow down every other command.
    from node.api.model_cards import verify_card
    from node.learning.spec.privacy import counted_noun, describe_unit

    verified = verify_card(path, genesis=genesis, model=model)
    if as_json:
        print_json({"holds": True, "kind": "model card", **dataclasses.asdict(verified)})
        return
    if verified.model_checked:
        print_text("The card is valid: this exact model file is the job's result, under the terms on the card.")
    else:
        print_text("The card is valid, but NO model file was checked. To check one, add: --model FILE")
    rows = [
        ("network", verified.network),
        ("chain id", verified.chain),
        ("job", verified.job),
        ("name", verified.name),
        ("purpose", verified.purpose),
        ("participants", ", ".join(verified.participants)),
        ("model", verified.model),
        ("confirmed by", ", ".join(verified.confirmed_by)),
        ("sums" if verified.is_trees else "round", str(verified.model_round)),
        ("block", f"{verified.height}, signed by {', '.join(verified.signed_by)}"),
    ]
    if verified.privacy_unit is not None:
        rows.append(("differential privacy", f"per {describe_unit(verified.privacy_unit)}"))
    print_table("", ["", ""], [(label, sanitize(value, keep_newlines=False)) for label, value in rows])
    for warning in verified.warnings:
        print_text(Message.finding("card-format-outdated", "{statement}", statement=warning))
    if verified.state == "failed":
        print_text("The job FAILED before it was complete; the card gives the reason.")
    counts = "Row counts" if verified.privacy_unit is None else f"Counts of {counted_noun(verified.privacy_unit)}"
    print_text(f"{counts}, data fingerprints and metrics are the members' own statements, as recorded on the ledger.")
    if verified.has_unverified_trees:
        print_text("NOT verified: the losses and feature importances, which need the model file.")
    if verified.has_unverified_results:
        print_text("NOT verified: the section with one member's own results, which are not on the ledger.")
