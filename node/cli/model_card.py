"""`lepton model card`, and the part of `lepton verify` that checks a card."""

import codecs
import dataclasses
import shlex
from pathlib import Path
from typing import Annotated

import typer

from node.cli.common import call_member, print_json, print_table, print_text, sanitize, write_out


def card(
    context: typer.Context,
    job: Annotated[str, typer.Argument(help="The id or prefix of a job that has ended.")],
    out: Annotated[Path, typer.Option("--out", "-o", help="The HTML file to write.")] = Path("card.html"),
) -> None:
    """Write a printable model card that an auditor can verify offline.

    The card shows the job's terms, protections and metrics, and each member's row count, contribution and incidents.
    It embeds Merkle proofs of these ledger records, which `lepton verify` checks against the genesis file.

    Example: lepton model card 3f9a --out card.html
    """
    write_out(out, call_member(context.obj, lambda member: member.model_cards.create(job)))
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

    verified = verify_card(path, genesis=genesis, model=model)
    if as_json:
        print_json({"holds": True, "kind": "model card", **dataclasses.asdict(verified)})
        return
    if verified.model_checked:
        print_text("The card is valid: the network agreed on this exact model file under the terms on the card.")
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
        ("round", str(verified.model_round)),
        ("block", f"{verified.height}, signed by {', '.join(verified.signed_by)}"),
    ]
    print_table("", ["", ""], [(label, sanitize(value, keep_newlines=False)) for label, value in rows])
    if verified.state == "failed":
        print_text("The job FAILED before it was complete; the card gives the reason.")
    print_text("Row counts, data fingerprints and metrics are the members' own statements, as recorded on the ledger.")
    if verified.has_unverified_results:
        print_text("NOT verified: the section with one member's own results, which are not on the ledger.")
