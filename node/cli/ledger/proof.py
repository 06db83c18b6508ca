"""`lepton prove` and `lepton verify`: Merkle proofs that anyone with the genesis file can check."""

import datetime
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any

import typer

from node.api.oversight.audit_wording import display_text
from node.app.documents.auditfile import FORMATS as AUDIT_FORMATS
from node.app.documents.auditfile import audit_in, check_readable, readable_audit
from node.app.documents.prooffile import proof_in, read_proof_json, readable
from node.app.documents.statement import FORMAT as STATEMENT_FORMAT
from node.app.documents.statement import verify_statement
from node.app.text.units import counted
from node.cli.basics import CommandError, Json, print_json, print_note, print_table, print_text, sanitize, write_out
from node.cli.common import call_member
from node.cli.ledger.audit import show_audit
from node.cli.ledger.statement import show_statement
from node.cli.models.card import is_html, show_verified_card
from node.cli.statistics.result_page import is_result_page, show_verified_result
from node.edge.storage import read_genesis
from node.ledger.audit import Audit, joined, verify_audit
from node.ledger.inclusion import Proof, StateKeyProof, verify_proof

commands = typer.Typer(
    no_args_is_help=True,
    help="Create a Merkle proof of a transaction or a state value.\n\n"
    "Anyone with the genesis file can check it with `lepton verify`.",
)

Out = Annotated[Path | None, typer.Option("--out", "-o", help="Write to this file instead of standard output.")]


def add_to(lepton: typer.Typer) -> None:
    """Register `prove` and `verify`."""
    lepton.add_typer(commands, name="prove")
    lepton.command()(verify)


@commands.command()
def tx(
    context: typer.Context,
    transaction: Annotated[str, typer.Argument(help="The transaction's id, 64 hexadecimal digits.")],
    out: Out = None,
) -> None:
    """Prove that a transaction is final, and its outcome.

    Example: lepton prove tx 9c1f... > proof.json
    """
    _write_proof(call_member(context.obj, lambda member: member.ledger.prove_transaction(transaction)), out)


@commands.command()
def state(
    context: typer.Context,
    key: Annotated[
        str,
        typer.Argument(
            help="The ledger state key, such as sharing/data/OWNER/NAME, or in hexadecimal with the prefix 0x."
        ),
    ],
    out: Out = None,
) -> None:
    """Prove the current value of a state key, or its absence.

    Example: lepton prove state sharing/data/cleveland/rows > proof.json
    """
    _write_proof(call_member(context.obj, lambda member: member.ledger.prove_state(key)), out)


def verify(
    proof: Annotated[
        list[Path],
        typer.Argument(help="A proof, a statement, a model card, a query's HTML result, or all files of an audit."),
    ],
    genesis: Annotated[Path, typer.Option(help="The network's genesis file. Get it from a source that you trust.")],
    json: Json = False,
    model: Annotated[
        Path | None, typer.Option(help="With a model card: the safetensors file that it should describe.")
    ] = None,
) -> None:
    """Verify a proof, an audit, a model card or a statistical result offline.

    Needs only the genesis file, not a daemon or a database. Exits with code 1 if the proof is invalid.

    Example: lepton verify proof.json --genesis genesis.json

    Example: lepton verify card.html --model model.safetensors --genesis genesis.json
    """
    if is_result_page(proof[0]):
        if len(proof) > 1 or model is not None:
            raise CommandError("verify one result at a time, without --model")
        show_verified_result(proof[0], genesis, as_json=json)
        return
    if model is not None or is_html(proof[0]):
        if len(proof) > 1:
            raise CommandError("verify one model card at a time, and name its model file with --model")
        show_verified_card(proof[0], genesis, model, as_json=json)
        return
    first = read_proof_json(proof[0])
    if first.get("format") == STATEMENT_FORMAT:
        if len(proof) > 1:
            raise CommandError("verify one statement at a time")
        _show_verified_statement(verify_statement(proof[0], first, read_genesis(genesis)), as_json=json)
        return
    if first.get("format") in AUDIT_FORMATS or len(proof) > 1:
        show_verified(merge_audit_parts([_verified_audit(path, genesis) for path in proof]), as_json=json)
        return
    parsed = proof_in(proof[0], first)
    verify_proof(read_genesis(genesis), parsed)
    fields = readable(parsed)
    if json:
        print_json({"holds": True, **fields})
        return
    timestamp = datetime.datetime.fromtimestamp(fields["time_ms"] / 1000, datetime.UTC).isoformat(
        timespec="milliseconds"
    )
    print_text(f"The proof is valid: {_what_is_proven(parsed)}.")
    rows = [(name, " ".join(map(str, value)) if isinstance(value, list) else value) for name, value in fields.items()]
    print_table("", ["", ""], [("time", timestamp), *rows])


def _show_verified_statement(statement: dict[str, Any], *, as_json: bool) -> None:
    if as_json:
        print_json({"holds": True, **statement})
        return
    print_text("The statement is valid: all of it follows from records that the network's members signed.")
    show_statement(statement)


def _what_is_proven(proof: Proof) -> str:
    """Summarize a proof in one sentence.

    The text is sanitized because a rejected call can have any name, including one that imitates the output for another
    proof.
    """
    fields = readable(proof)
    if isinstance(proof, StateKeyProof):
        if proof.value is None:
            return f"{fields['key']} has no value"
        return f"{fields['key']} has a value of {counted(len(proof.value), 'byte')}"
    outcome = f"{'accepted' if fields['accepted'] else 'refused'} ({fields['code']})"
    return sanitize(f"{fields['org']} called {fields['contract']}.{fields['method']}, {outcome}", keep_newlines=False)


def _verified_audit(path: Path, genesis: Path) -> Audit:
    document = read_proof_json(path)
    audit = audit_in(path, document)
    verify_audit(read_genesis(genesis), audit)
    check_readable(path, document, audit)
    return audit


def merge_audit_parts(parts: Sequence[Audit]) -> Audit:
    """Merge the parts of an audit. They may come in any order: a shell lists audit-2.json before audit.json."""
    return joined(sorted(parts, key=lambda part: part.from_ms))


def show_verified(audit: Audit, *, as_json: bool) -> None:
    """Print a verified audit, followed by a warning if it is incomplete."""
    fields = readable_audit(audit)
    if as_json:
        print_json({"holds": True, **fields})
        return
    show_audit(fields)
    count = len(fields["transactions"])
    print_text(
        f"The audit is valid: verified {counted(count, 'transaction')} in {counted(len(audit.blocks), 'block')}."
    )
    missing = ", ".join(display_text(claim["what"]) for claim in fields["whole"] if not claim["whole"])
    if missing:
        print_text(
            f"It is NOT complete: its entries are authentic, but it omits {missing} recorded on the ledger. "
            "Ask for a complete audit, or export one from another member's ledger.",
        )


def _write_proof(text: str, out: Path | None) -> None:
    if out is None:
        typer.echo(text, nl=False)
    else:
        write_out(out, text)
        print_note(f"Wrote {out}. To verify it, run: lepton verify {out} --genesis genesis.json")
