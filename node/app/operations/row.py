"""What an operation's row declares. See docs/internals/extending.md#adding-an-operation."""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import Any, Literal

from node.app.operations.roles import Needs, Rule

Releases = Literal["nothing", "ledger", "records", "metrics", "results", "values", "rows"]
"""The most that an operation gives out. A reply adds more only for users who may perform the one that declares it.

- `ledger`: what all members see, and this member's status.
- `records`: this member's permits and audit trail, and the names of its data, but nothing that rows determine.
- `metrics`: this member's own metrics of a job, and the feature importances of its model.
- `results`: the models and statistics of jobs and studies.
- `values`: notes, options, logs and errors, which may quote rows.
- `rows`: the rows of a data set, or a result for each of them.

An operation that gives consent only writes a permit. What other members then get passes the gate.
"""


@dataclass(frozen=True, slots=True)
class Method:
    """An operation's method in the HTTP API. An omitted argument has the Python client's default.

    Only the arguments listed here exist, and none of them may be a path on the server.
    """

    summary: str
    result: Any
    """The type of the reply's `result`, or `bytes` for a file. A row names a type of `node.api.http.shapes` instead of
    importing it, such as `"Job"` or `"list[JobSummary]"`."""
    required: Mapping[str, Any] = field(default_factory=dict)
    optional: Mapping[str, Any] = field(default_factory=dict)


class Read(Method):
    """A method that is safe to repeat. One that returns a file must be."""


@dataclass(frozen=True, slots=True)
class Form:
    """The fields of a dashboard form that differ from the arguments in the HTTP API. Only these fields exist."""

    required: Mapping[str, Any] = field(default_factory=dict)
    optional: Mapping[str, Any] = field(default_factory=dict)
    extends_http: bool = False
    """Whether the form also has the HTTP API's other arguments."""


@dataclass(frozen=True, slots=True)
class Operation:
    """Who may do something, what that releases, and which interfaces offer it."""

    name: str
    """That of its `node.api` method, its page, or the part of a reply that it unlocks."""
    rule: Rule | None
    """None if it runs on the user's own machine, so that the server denies it to everyone."""
    releases: Releases
    http: Method | None = None
    _: KW_ONLY
    has_form: bool = False
    """Whether the dashboard accepts a form whose fields are the arguments of `http`."""
    form: Form | None = None
    """Instead of `has_form`, a form with other fields."""
    is_two_person: bool = False
    """Whether, with two approvers, confirming it may publish nothing yet."""
    commands: tuple[str, ...] = ()
    """Its commands that work with `--remote`. A command that no row lists needs the server."""
    needs_complete: bool = False
    """Whether the small client lacks it, such as because it runs a model or verifies signatures."""

    def form_fields(self) -> Form:
        """All fields of its form."""
        form = self.form or Form(extends_http=True)
        if self.http is None or not form.extends_http:
            return form
        return Form({**self.http.required, **form.required}, {**self.http.optional, **form.optional})

    def restricted_arguments(self) -> dict[str, str]:
        """Each argument that is marked with `Needs`, and the operation that it needs."""
        declared = [each for each in (self.http, self.form) if each is not None]
        return {
            name: mark.operation
            for each in declared
            for name, hint in (*each.required.items(), *each.optional.items())
            for mark in getattr(hint, "__metadata__", ())
            if isinstance(mark, Needs)
        }


def on_client(name: str, *commands: str, needs_complete: bool = False) -> Operation:
    """The row of an operation that runs on the user's machine, and uses the server only through other operations."""
    return Operation(name, None, "nothing", commands=commands, needs_complete=needs_complete)
