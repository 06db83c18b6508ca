"""The statement of one agreement: its terms, grants, uses and deletions, which the genesis file is enough to verify.

`index` finds the ids of the records, `grants` and `uses` read them key by key, `signatures` checks the parties' own
transactions, and `file` proves and verifies all of it. Verification repeats these reads and compares the result with
the file. So once a format is released, neither the keys that it reads nor its texts may change.
"""

from node.app.documents.statement.file import (
    FORMAT,
    prove_statement,
    statement_text,
    verified_contents,
    verify_statement,
)

__all__ = ["FORMAT", "prove_statement", "statement_text", "verified_contents", "verify_statement"]
