"""`lepton prove` and `lepton verify`: proofs that anybody can check with nothing but the genesis file."""

import datetime
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from node.app.formats.auditfile import FORMAT as AUDIT_FORMAT
from node.app.formats.auditfile import audit_in, check_readable, readable_audit
from node.app.formats.prooffile import proof_in, read_shown, readable
from node.cli.audit import show_audit
from node.cli.common import Json, ask, console, legible, print_json, print_table, write_out
from node.edge.storage import read_genesis
from node.ledger.audit import Audit, joined, verify_audit
from node.ledger.inclusion import Proof, StateKeyProof, verify_proof

commands = typer.Typer(
    no_args_is_help=True, help="Prove something on the ledger to others, who need only the genesis file to verify it."
)

Out = Annotated[Path | None, typer.Option("--out", "-o", help="Write to this file instead of standard output.")]


def add_to(lepton: typer.Typer) -> None:
    """Add `prove` and `verify` to the top level."""
    lepton.add_typer(commands, name="prove")
    lepton.command()(verify)


@commands.command()
def tx(
    context: typer.Context,
    transaction: Annotated[str, typer.Argument(help="The transaction's id, 64 hexadecimal digits.")],
    out: Out = None,
) -> None:
    """Prove that a transaction is final, and whether it was accepted.

    Example: lepton --dir cleveland prove tx 9c1f... > proof.json
    """
    _give(ask(context.obj, lambda member: member.ledger.prove_transaction(transaction)), out)


@commands.command()
def state(
    context: typer.Context,
    key: Annotated[
        str, typer.Argument(help="The key, as text (sharing/data/ada/rows) or as 0x and hexadecimal digits.")
    ],
    out: Out = None,
) -> None:
    """Prove which value the ledger's state has for a key after the newest block, or that it has none.

    Example: lepton --dir cleveland prove state sharing/data/cleveland/rows > proof.json
    """
    _give(ask(context.obj, lambda member: member.ledger.prove_state(key)), out)


def verify(
    proof: Annotated[list[Path], typer.Argument(help="A proof file, or all files of an exported audit.")],
    genesis: Annotated[Path, typer.Option(help="The network's genesis file, the only thing that you must trust.")],
    json: Json = False,
) -> None:
    """Verify a proof or an exported audit, without a daemon or a database. Exit code 1 if it is not valid.

    Example: lepton verify proof.json --genesis genesis.json
    """
    first = read_shown(proof[0])
    if first.get("format") == AUDIT_FORMAT or len(proof) > 1:
        show_verified(put_together([_verified_audit(path, genesis) for path in proof]), as_json=json)
        return
    found = proof_in(proof[0], first)
    verify_proof(read_genesis(genesis), found)
    shown = readable(found)
    if json:
        print_json({"holds": True, **shown})
        return
    moment = datetime.datetime.fromtimestamp(shown["time_ms"] / 1000, datetime.UTC).isoformat(timespec="milliseconds")
    console.print(f"The proof is valid: {_what_is_proven(found)}.", markup=False, soft_wrap=True)
    rows = [(name, " ".join(map(str, value)) if isinstance(value, list) else value) for name, value in shown.items()]
    print_table("", ["", ""], [("time", moment), *rows])


def _what_is_proven(proof: Proof) -> str:
    """What a proof proves, in one sentence.

    Refused calls can have any name, so a member could choose one that looks like the output for another proof. Hence
    `legible`.
    """
    shown = readable(proof)
    if isinstance(proof, StateKeyProof):
        if proof.value is None:
            return f"{shown['key']} has no value"
        return f"{shown['key']} has a value of {len(proof.value)} bytes"
    outcome = f"{'accepted' if shown['accepted'] else 'refused'} ({shown['code']})"
    return legible(f"{shown['org']} called {shown['contract']}.{shown['method']}, {outcome}", lines=False)


def _verified_audit(path: Path, genesis: Path) -> Audit:
    read = read_shown(path)
    found = audit_in(path, read)
    verify_audit(read_genesis(genesis), found)
    check_readable(path, read, found)
    return found


def put_together(parts: Sequence[Audit]) -> Audit:
    """Join the parts of an audit, in any order: a shell lists audit-2.json before audit.json."""
    return joined(sorted(parts, key=lambda part: part.from_ms))


def show_verified(found: Audit, *, as_json: bool) -> None:
    """Print a verified audit, and a warning at the end if entries that the ledger counts are missing from it."""
    shown = readable_audit(found)
    if as_json:
        print_json({"holds": True, **shown})
        return
    show_audit(shown)
    count = len(shown["transactions"])
    console.print(f"The audit is valid: {count} transactions in {len(found.blocks)} blocks are final, as shown.")
    missing = ", ".join(claim["what"] for claim in shown["whole"] if not claim["whole"])
    if missing:
        console.print(
            f"It is NOT complete: what it shows is true, but {missing} that the ledger counts are missing from it. "
            "Ask for a complete one, or export it from another member's ledger.",
            soft_wrap=True,
        )


def _give(text: str, out: Path | None) -> None:
    if out is None:
        typer.echo(text, nl=False)
    else:
        write_out(out, text)
