"""Compares the units in a data set's schema with those of a study or a job. It reads the ledger, and no rows."""

import math
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from node.app.consent.datasets.derived_schemas import SourceSchemas
from node.app.folder.selections import SelectedDataSet
from node.base.measurement_units import DECIMALS_MAX, Conversion, find_conversion
from node.base.messages import Message
from node.base.spellings import match_names
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view
from node.ledger.contracts.schemas import SchemaColumn
from node.ledger.contracts.training import Used

_SUBSTANCES: Final = (
    # The name, the molar mass in g/mol, and abbreviations in the names of columns.
    ("creatinine", 113.12, "crea creat scr"),
    ("glucose", 180.16, "glu gluc"),
    ("cholesterol", 386.65, "chol hdl ldl"),
    ("triglycerides", 885.4, "triglyceride trig tg"),
    ("bilirubin", 584.66, "bili"),
    ("calcium", 40.078, ""),
)
_DECIMALS: Final = 6
"""A conversion keeps at least so many decimals of the old value."""


@dataclass(frozen=True, slots=True)
class UnitFindings:
    """What stops an approval, and what its approver should check."""

    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def check_units(
    schemas: SourceSchemas, selection: SelectedDataSet, work: str, units: Mapping[str, str], others: Iterable[Used]
) -> UnitFindings:
    """Compare each of a data set's units with the expected one.

    Args:
        schemas: The registered schemas.
        selection: The data set to approve.
        work: The name of the study or the job.
        units: The unit of each numeric column that it reads, which may be empty.
        others: The data sets that other members have approved. They give the units that `units` lacks.
    """
    findings = UnitFindings()
    assert selection.root is not None, "only old jobs lack the root"
    own = _units_of(schemas.declared(selection.data, selection.root), units)
    if not own:
        return findings
    theirs = {used.data: _units_of(_approved_columns(schemas, used), units) for used in others}
    for column, unit in own.items():
        sources = {each[column]: data for data, each in theirs.items() if column in each}
        if units[column]:
            sources = {units[column]: repr(work)}
        for expected, source in sources.items():
            facts = {"column": column, "unit": unit, "data": selection.data, "expected": expected, "source": source}
            conversion = find_conversion(unit, expected)
            if conversion is None:
                findings.warnings.append(_warning(facts))
            elif not conversion.is_identity:
                findings.problems.append(_problem(facts, _describe(conversion, column)))
    return findings


def _approved_columns(schemas: SourceSchemas, used: Used) -> dict[str, SchemaColumn]:
    version = sharing.version(view(schemas.state, sharing.NAME), used.data, used.version)
    return {} if version is None else schemas.declared(used.data, version.commitment)


def _units_of(declared: Mapping[str, SchemaColumn], wanted: Iterable[str]) -> dict[str, str]:
    """By the wanted spelling of each column that has a unit."""
    spellings = match_names(list(wanted), list(declared))
    return {name: declared[own].unit for own, name in spellings.items() if declared[own].unit.strip()}


def _warning(facts: Mapping[str, str]) -> str:
    return Message.finding(
        "units-may-differ",
        "{column} is in {unit!r} in the schema of {data}, but in {expected!r} in {source}. Values are not converted, "
        "so check that these are the same unit",
        **facts,
    )


def _problem(facts: Mapping[str, str], conversion: str) -> str:
    return Message.error(
        "units-differ",
        "{column} is in {unit!r} in the schema of {data}, but in {expected!r} in {source}. Convert it with "
        "`{lepton data convert}`, and add the result with a schema that has the new unit. In the conversions file, "
        "give the column: {conversion}",
        conversion=conversion,
        **facts,
    )


def _describe(conversion: Conversion, column: str) -> str:
    """The line of a conversions file, with what it assumes."""
    if not conversion.molar_power:
        assumption = f"  # for {conversion.only_for}" if conversion.only_for else ""
        return _unit_line(conversion.factor, conversion.offset) + assumption
    words = set(re.findall("[a-z]+", column.lower()))
    named = [(name, mass) for name, mass, abbreviations in _SUBSTANCES if words & {name, *abbreviations.split()}]
    if len(named) != 1:
        sign = "*" if conversion.molar_power > 0 else "/"
        return f"unit = {{ factor = F }}  # F = {conversion.factor:.7g} {sign} the molar mass in g/mol"
    [(substance, mass)] = named
    return f"{_unit_line(conversion.factor * mass**conversion.molar_power)}  # for {substance}, {mass:g} g/mol"


def _unit_line(factor: float, offset: float = 0.0) -> str:
    """Without the rounding, 99.5 °F could become slightly more than 37.5 °C, and pass that threshold."""
    shift = f", offset = {offset:.12g}" if offset else ""
    decimals = _DECIMALS - min(0, math.floor(math.log10(factor)))
    rounding = f", decimals = {decimals}" if decimals <= DECIMALS_MAX else ""
    return f"unit = {{ factor = {factor:.12g}{shift}{rounding} }}"
