"""What the other members can still do after a withdrawal, until the ledger has it."""

from typing import Final

ROUND: Final = "The others can still finish a round that already has this member's update, and earlier models keep it."
SUMS: Final = (
    "The others can still finish a query that already has this member's last sums, and they keep earlier results."
)
REPLICAS: Final = (
    "Members that store a replica still serve it to a recipient that has the key. Nothing sent is recalled."
)
AMENDED: Final = "A version that it amends stays active, unless all owners have already approved the amendment."
BUDGET: Final = "If a job or query is running, a round that already has this member's update can still finish."
LASTING: Final = (ROUND, SUMS)
"""These hold even after the ledger has it."""
