"""Validates what a client sends for a linkage. Functions raise `OperatorRefusal`."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal

from pydantic import BaseModel, Field, ValidationError

from node.analytics.linkage.messages import QUOTA_MAX
from node.base.messages import Message
from node.base.read_hints import REDCAP_CHOICES
from node.base.types import OrgId, is_data_name
from node.edge.rpc import OperatorRefusal
from node.ledger.contracts.linkages import IdField, IdKind, Purpose, Terms, why_not_terms


class Options(BaseModel, frozen=True, extra="forbid"):
    """See `LinkageOptions`."""

    data_set: str
    id_columns: tuple[str, ...]
    ids_max: Annotated[int, Field(ge=1, le=QUOTA_MAX, strict=True)]
    name: str = ""
    columns: tuple[str, ...] = ()
    read_as: tuple[str, ...] = ()
    repeat_under: Annotated[str, Field(pattern="^([0-9a-f]{64})?$")] = ""


class _Field(BaseModel, frozen=True, extra="forbid"):
    label: str
    kind: Literal["text", "integer", "date", "loose"]


class _Proposal(BaseModel, frozen=True, extra="forbid"):
    partner: str
    purpose: Literal["count", "deduplicate", "match"]
    fields: tuple[_Field, ...]
    description: str = ""


def parse_terms(org: OrgId, given: Mapping[str, Any]) -> Terms:
    """The terms of a `LinkageProposal` by `org`."""
    proposal = _parse(_Proposal, given)
    fields = tuple(IdField(field.label, IdKind[field.kind.upper()]) for field in proposal.fields)
    terms = Terms(org, OrgId(proposal.partner), Purpose[proposal.purpose.upper()], fields, proposal.description)
    if why := why_not_terms(terms):
        raise OperatorRefusal(why)
    return terms


def parse_options(org: OrgId, terms: Terms, given: Mapping[str, Any]) -> Options:
    """The options of `org`, which must suit its part in the linkage."""
    options = _parse(Options, given)
    if len(options.id_columns) != len(terms.fields):
        labels = ", ".join(field.label for field in terms.fields)
        raise OperatorRefusal(
            Message.of("give one --id for each part of the linkage's id, in this order: {labels}", labels=labels)
        )
    if options.columns and terms.purpose is not Purpose.MATCH:
        raise OperatorRefusal(Message.of("only a match takes --columns; remove it"))
    if options.repeat_under and org != terms.partner:
        raise OperatorRefusal(Message.of("only the partner approves repeats in advance; remove --repeat-under"))
    if not _gets_data_set(org, terms):
        if options.name:
            raise OperatorRefusal(Message.of("this linkage gives you no new data set; remove --name"))
    elif not is_data_name(options.name):
        raise OperatorRefusal(Message.of("name the new data set with --name, in a-z, 0-9, '.', '-' and '_'"))
    elif terms.purpose is Purpose.DEDUPLICATE and any(hint.startswith(REDCAP_CHOICES) for hint in options.read_as):
        raise OperatorRefusal(
            Message.of("a deduplicated data set keeps all forms and events; remove --read-as form= and event=")
        )
    return options


def _gets_data_set(org: OrgId, terms: Terms) -> bool:
    if terms.purpose is Purpose.DEDUPLICATE:
        return org == terms.proposer
    return terms.purpose is Purpose.MATCH


def _parse[Model: BaseModel](model: type[Model], given: Mapping[str, Any]) -> Model:
    try:
        return model.model_validate(given)
    except ValidationError as error:
        fault = error.errors()[0]
        raise OperatorRefusal(f"invalid {'.'.join(map(str, fault['loc']))}: {fault['msg']}") from error
