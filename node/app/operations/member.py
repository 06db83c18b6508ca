"""The operations on the member itself: its status, pages, records and network."""

from typing import Any, Final

from node.app.operations.arguments import FormFile, Id, Number, Text
from node.app.operations.roles import ADMIN, ANALYST, APPROVER, EVERYONE, Rule
from node.app.operations.row import Form, Method, Operation, Read, on_client

_TRAIL_FILTERS = dict.fromkeys(("data", "person", "org", "since", "until"), Text)


ROWS: Final = (
    Operation(
        "member.status",
        EVERYONE,
        "ledger",
        Read("The state of the member and its connections.", "Status"),
        commands=("status",),
    ),
    Operation(
        "member.whoami", EVERYONE, "nothing", Read("Your name, roles and assignments.", "Identity"), commands=("login",)
    ),
    Operation(
        "member.waiting",
        APPROVER,
        "records",
        Read("What waits for the user's decision, with its studies, queries, jobs and linkages in full.", "Waiting"),
    ),
    Operation(
        "member.purge",
        ADMIN,
        "values",
        Method(
            "Permanently delete the files of an ended job, study or task. Fails if running work needs them.",
            "Purge",
            {"subject": Id},
            {"dry_run": bool},
        ),
        form=Form(optional={"wait": bool}, extends_http=True),
        commands=("purge",),
    ),
    on_client("member.logout", "logout"),
    Operation(
        "calls.wait", EVERYONE, "nothing", Read("Wait for a slow call. The reply is that call's.", Any, {"call": Text})
    ),
    # The handler of such a route requires the operation that the request names.
    Operation("dispatch", EVERYONE, "nothing"),
    Operation("api.document", EVERYONE, "nothing"),
    Operation("uploads", ANALYST, "nothing"),
    # Seeing and naming paths on the server.
    Operation("server.files", ADMIN, "values"),
    Operation("pages.overview", EVERYONE, "ledger"),
    Operation("pages.jobs", EVERYONE, "ledger"),
    Operation("pages.studies", EVERYONE, "ledger"),
    Operation("pages.data", EVERYONE, "ledger"),
    Operation("pages.resources", EVERYONE, "ledger"),
    Operation("pages.members", EVERYONE, "ledger"),
    Operation("pages.history", EVERYONE, "ledger"),
    Operation("ledger.prove_transaction", EVERYONE, "ledger"),
    Operation("ledger.audit", EVERYONE, "ledger"),
    Operation(
        "ledger.statement",
        EVERYONE,
        "ledger",
        Read("An agreement's statement with its proofs, as a JSON file.", bytes, {"agreement": Id}),
    ),
    on_client("ledger.verify", "verify", needs_complete=True),
    Operation(
        "audit.trail",
        Rule(("auditor",)),
        "records",
        Read("The audit trail.", "AuditReport", optional={**_TRAIL_FILTERS, "last": Number}),
        commands=("audit",),
    ),
    Operation(
        "audit.export", Rule(("auditor",)), "records", Read("The audit trail as CSV.", bytes, optional=_TRAIL_FILTERS)
    ),
    Operation("network.invite", ADMIN, "ledger", form=Form(optional={"days": Number})),
    Operation("network.admit", ADMIN, "ledger", form=Form({"card": FormFile}, optional={"code": Text})),
    Operation("network.support", ADMIN, "ledger", form=Form({"motion": Id})),
    Operation("network.withdraw", ADMIN, "ledger", form=Form({"motion": Id})),
    Operation("network.suspend", ADMIN, "ledger", form=Form({"org": Text})),
    Operation("network.remove", ADMIN, "ledger", form=Form({"org": Text})),
)
