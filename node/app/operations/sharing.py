"""The operations that share data sets: agreements, requests, grants, fetches and access contracts."""

from typing import Annotated, Any, Final

from pydantic import Field

from node.app.operations.arguments import Accept, FormFile, Id, Number, Text, Texts
from node.app.operations.roles import ADMIN, APPROVER, EVERYONE
from node.app.operations.row import Form, Method, Operation, Read, on_client

_AGREEMENT = {"agreement": Id}
_REQUEST = {"request": Id}
_AUTHORIZATION = {"name": Text, "to": Text}
_CONTRACT_FILE = {"text": Annotated[str, Field(description="The text of a contract file, in TOML.")]}
_FUTURE_MEMBERS = {"future_members": Texts}
_DOCUMENT = {
    "document_sha256": Annotated[Text, Field(description="The SHA-256 of the cited document, in hexadecimal.")],
    "salt": Text,
}
_DOCUMENT_FILE = {"document": FormFile}
_VERSIONS = Annotated[list[Number | Text], Field(max_length=10_000, description="Numbers, or `OWNER/NAME@NUMBER`.")]
_GRANT_TERMS = {
    "versions": Annotated[list[Number], Field(max_length=10_000)],
    "operations": Texts,
    "until": Text,
    "beneficiaries": Texts,
    "outside_agreement": bool,
}
_SIGNING = {**_DOCUMENT, "accept": Accept}

_AGREEMENTS: Final = (
    Operation(
        "agreements.list",
        EVERYONE,
        "ledger",
        Read("The most recent agreements, newest first.", "list[Agreement]"),
        commands=("agreement list",),
    ),
    Operation(
        "agreements.get",
        EVERYONE,
        "ledger",
        Read("An agreement's terms, signatures and state.", "Agreement", _AGREEMENT),
        commands=("agreement show",),
    ),
    Operation(
        "agreements.draft",
        ADMIN,
        "ledger",
        Method(
            "Publish and sign an agreement.",
            "Outcome",
            {"title": Text, "until": Text, **dict.fromkeys(("parties", "data", "purposes", "operations"), Texts)},
            {"conditions": Text, "versions": _VERSIONS, "recipients": Texts, "beneficiaries": Texts, **_SIGNING},
        ),
        form=Form(optional=_DOCUMENT_FILE, extends_http=True),
        is_two_person=True,
        commands=("agreement draft",),
    ),
    Operation(
        "agreements.sign",
        ADMIN,
        "ledger",
        Method("Sign an agreement.", "Outcome", _AGREEMENT, {"grant": bool, "comment": Text, **_SIGNING}),
        form=Form(optional=_DOCUMENT_FILE, extends_http=True),
        is_two_person=True,
        commands=("agreement sign",),
    ),
    Operation(
        "agreements.check_document",
        ADMIN,
        "ledger",
        Read("An agreement, after checking that it cites this document.", "Agreement", _AGREEMENT, _DOCUMENT),
        form=Form(optional=_DOCUMENT_FILE, extends_http=True),
    ),
    Operation(
        "agreements.withdraw",
        APPROVER,
        "records",
        Method("End an agreement for all parties.", "Outcome", _AGREEMENT, {"why": Text, "with_derived": bool}),
        has_form=True,
        commands=("agreement withdraw",),
    ),
)

_REQUESTS: Final = (
    Operation(
        "requests.list",
        EVERYONE,
        "ledger",
        Read("Recent requests by or to this member.", "list[Request]", optional={"data": Text, "everybody": bool}),
        commands=("data requests",),
    ),
    Operation("requests.get", EVERYONE, "ledger", Read("A request and its state.", "Request", _REQUEST)),
    Operation(
        "requests.ask",
        ADMIN,
        "ledger",
        Method(
            "Request access to another member's data set.",
            "Outcome",
            {"data": Text, "purpose": Text, "operation": Texts | Text},
            {"agreement": Id, "words": Text},
        ),
        has_form=True,
        commands=("data request",),
    ),
    Operation(
        "requests.cancel",
        ADMIN,
        "ledger",
        Method("Cancel this member's request, even if it was granted.", "Outcome", _REQUEST),
        has_form=True,
        commands=("data cancel",),
    ),
    Operation(
        "requests.review",
        APPROVER,
        "records",
        Read("What a grant with these options would allow.", "GrantReview", _REQUEST, _GRANT_TERMS),
    ),
    Operation(
        "requests.grant",
        ADMIN,
        "ledger",
        Method("Grant a request.", "Outcome", _REQUEST, {**_GRANT_TERMS, "comment": Text, "accept": Accept}),
        has_form=True,
        is_two_person=True,
        commands=("data grant",),
    ),
    Operation(
        "requests.refuse",
        APPROVER,
        "ledger",
        Method("Refuse a request. All members see why.", "Outcome", {**_REQUEST, "why": Text}),
        has_form=True,
        commands=("data refuse",),
    ),
    Operation(
        "requests.revoke",
        APPROVER,
        "records",
        Method("Revoke a grant. All members see why.", "Outcome", {**_REQUEST, "why": Text}, {"with_derived": bool}),
        has_form=True,
        commands=("data revoke",),
    ),
)

_SHARING: Final = (
    Operation(
        "sharing.authorize",
        ADMIN,
        "ledger",
        Method(
            "Let a member fetch a data set for any use, without a request.",
            "Outcome",
            _AUTHORIZATION,
            {"outside_agreement": bool, "accept": Accept},
        ),
        has_form=True,
        is_two_person=True,
        commands=("data authorize",),
    ),
    Operation(
        "sharing.unauthorize",
        ADMIN,
        "records",
        Method("Revoke an authorization.", "Outcome", _AUTHORIZATION, {"with_derived": bool}),
        has_form=True,
        commands=("data unauthorize",),
    ),
    Operation(
        "sharing.fetch",
        ADMIN,
        "records",
        Method(
            "Start a download into this member's vault. `sharing.arrivals` has its progress.",
            "Arrival",
            {"data": Text},
            {"basis": Id, "version": Number},
        ),
        has_form=True,
        commands=("data fetch",),
    ),
    # The reason why a download has stopped may name a path on the server.
    Operation("sharing.arrivals", ADMIN, "records", Read("This member's downloads.", "list[Arrival]")),
)

_CONTRACTS: Final = (
    on_client("contracts.new", "contract new", "contract variables"),
    Operation(
        "contracts.check",
        APPROVER,
        "records",
        Read(
            "A contract's errors, test cases and today's decisions.", "ContractCheck", _CONTRACT_FILE, _FUTURE_MEMBERS
        ),
        commands=("contract check", "contract test"),
    ),
    Operation(
        "contracts.list",
        EVERYONE,
        "ledger",
        Read("The access contracts of all members.", dict[str, Any]),
        commands=("contract list",),
    ),
    Operation(
        "contracts.get",
        EVERYONE,
        "ledger",
        Read("A contract's versions and their rules.", dict[str, Any], {"contract": Text}, {"version": Number | None}),
        commands=("contract show", "contract history"),
    ),
    Operation(
        "contracts.deploy",
        ADMIN,
        "records",
        Method(
            "Publish a contract, which then decides requests without a person.",
            "Outcome",
            _CONTRACT_FILE,
            {**_FUTURE_MEMBERS, "accept": Accept},
        ),
        has_form=True,
        is_two_person=True,
        commands=("contract deploy",),
    ),
    Operation(
        "contracts.upgrade",
        ADMIN,
        "records",
        Method(
            "Publish a new version of a contract.",
            "Outcome",
            _CONTRACT_FILE,
            {**_FUTURE_MEMBERS, "from_height": Number | None, "accept": Accept},
        ),
        has_form=True,
        is_two_person=True,
        commands=("contract upgrade",),
    ),
)

ROWS: Final = (*_AGREEMENTS, *_REQUESTS, *_SHARING, *_CONTRACTS)
