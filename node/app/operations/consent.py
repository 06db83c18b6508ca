"""The operations on permits, second approvals and privacy budgets."""

from typing import Final

from node.app.operations.arguments import Accept, Id, Number, Text
from node.app.operations.roles import ADMIN, APPROVER, Rule
from node.app.operations.row import Form, Method, Operation, Read

ROWS: Final = (
    Operation(
        "approvals.list",
        APPROVER,
        "values",
        Read("What waits for a second approver, with the first one's choices.", "list[WaitingApproval]"),
        commands=("approval list",),
    ),
    Operation(
        "approvals.confirm",
        APPROVER,
        "values",
        Method(
            "Approve exactly what the first approver did.",
            "Outcome",
            {"approval": Id},
            {"comment": Text, "accept": Accept},
        ),
        has_form=True,
        commands=("approval confirm",),
    ),
    Operation(
        "approvals.discard",
        APPROVER,
        "values",
        Method("Drop a first approval.", "WaitingApproval", {"approval": Id}),
        has_form=True,
        commands=("approval discard",),
    ),
    Operation(
        "permits.list",
        Rule(("auditor", "approver")),
        "records",
        Read("Who may use this member's data now.", "list[PermitSummary]", optional={"all": bool}),
        commands=("permit list",),
    ),
    Operation(
        "permits.show",
        APPROVER,
        "values",
        Read("A permit with its terms, history and releases.", "PermitDetails", {"permit": Id}),
        commands=("permit show",),
    ),
    Operation(
        "permits.stop",
        APPROVER,
        "records",
        Method(
            "End or reject a permit. All members see why.",
            "Outcome",
            {"permit": Id},
            {"why": Text, "with_derived": bool},
        ),
        has_form=True,
        commands=("permit stop",),
    ),
    Operation(
        "permits.stop_data",
        APPROVER,
        "records",
        Method(
            "End every use of a data set, its copies and derived data sets. All members see why.",
            "Outcome",
            {"name": Text},
            {"why": Text},
        ),
        has_form=True,
        commands=("permit stop-data",),
    ),
    Operation(
        "permits.confirm",
        APPROVER,
        "records",
        Method(
            "Accept new keys or consent that only the ledger shows, or extend a grant to a version.",
            "Outcome",
            {"permit": Id},
            {"version": Number, "outside_agreement": bool, "comment": Text, "accept": Accept},
        ),
        has_form=True,
        commands=("permit confirm",),
    ),
    Operation(
        "permits.accept",
        APPROVER,
        "records",
        Method(
            "Let a running job go on despite the findings that hold back this member's updates.",
            "Outcome",
            {"permit": Id},
            {"accept": Accept, "comment": Text},
        ),
        has_form=True,
        commands=("permit accept",),
    ),
    Operation(
        "privacy.charge_summary",
        APPROVER,
        "ledger",
        Read("What approving a job would charge to a budget.", str, {"job": Id}, {"data_set": Text}),
    ),
    # Only a data set's first budget.
    Operation(
        "privacy.set_budget",
        ADMIN,
        "records",
        form=Form({"name": Text, "epsilon": float}, {"delta": float, "unit": Text}),
    ),
)
