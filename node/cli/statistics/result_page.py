"""The part of `lepton verify` that checks a query's saved result."""

import dataclasses
from pathlib import Path
from typing import Final

from node.cli.basics import print_json, print_table, print_text, sanitize
from node.cli.models.card import is_html

HEAD_BYTES: Final = 1 << 16


def is_result_page(path: Path) -> bool:
    """Whether a file looks like a saved result. A model card escapes quotes in users' text, so it never does."""
    if not is_html(path):
        return False
    with path.open("rb") as file:
        return b'class="lepton-report"' in file.read(HEAD_BYTES)


def show_verified_result(path: Path, genesis: Path, *, as_json: bool) -> None:
    """Verify a result, and print what it proves and what it does not."""
    # Imported here because it loads NumPy, which would slow down every other command.
    from node.api.statistics.result_pages import verify_result

    verified = verify_result(path, genesis=genesis)
    if as_json:
        print_json({"holds": True, "kind": "result", **dataclasses.asdict(verified)})
        return
    print_text("The result is valid: the page shows exactly what all participants of this query agreed on.")
    rows = [
        ("network", verified.network),
        ("chain id", verified.chain),
        ("study", verified.study),
        ("name", verified.name),
        ("purpose", verified.purpose),
        ("query", verified.query),
        ("title", verified.title),
        ("analyst", verified.analyst),
        ("sites", ", ".join(verified.sites)),
        ("block", f"{verified.height}, signed by {', '.join(verified.signed_by)}"),
    ]
    print_table("", ["", ""], [(label, sanitize(value, keep_newlines=False)) for label, value in rows])
    print_text("The ledger cannot prove that the sites' data or sums are true.")
