"""Applies the `--set FIELD=VALUE` options of a command to a decoded job file."""

import tomllib
from collections.abc import Mapping
from typing import Any

from node.app.authoring.files.job_forms import advice_for_unknown
from node.app.authoring.files.job_proposal import JobFileError
from node.app.authoring.files.jobfile import JobFile
from node.app.authoring.files.protection_tables import AggregationTable
from node.base.messages import Message


def parse_setting(text: str) -> tuple[str, Any]:
    """The value is TOML, or else a string. An empty one removes the field. Raises `JobFileError`."""
    name, equals, value = text.partition("=")
    if not equals or not name.strip():
        template = "--set takes FIELD=VALUE, such as aggregation.weighting=rows, not {text!r}"
        raise JobFileError(Message.of(template, text=text))
    try:
        return name.strip(), tomllib.loads(f"value = {value}")["value"]
    except tomllib.TOMLDecodeError, RecursionError:
        return name.strip(), value.strip() or None


def apply_settings(document: dict[str, Any], settings: Mapping[str, Any]) -> None:
    """Replace fields by their dotted names. None removes one. Raises `JobFileError`."""
    for name, value in settings.items():
        *tables, key = words = name.split(".")
        if words[0] not in JobFile.model_fields:
            template = "a job file has no setting `{name}`; {advice}"
            raise JobFileError(Message.of(template, name=words[0], advice=_advice(words[0], document)))
        table = document
        for word in tables:
            if not isinstance(table := table.setdefault(word, {}), dict):
                raise JobFileError(Message.of("cannot set {name}, because `{key}` is not a table", name=name, key=word))
        # `batch_rows` is required, and None stands for all rows.
        if value is None and key != "batch_rows":
            table.pop(key, None)
        else:
            table[key] = value


def _advice(name: str, document: Mapping[str, Any]) -> str:
    if name in AggregationTable.model_fields:
        return Message.of("it belongs in [{table}]", table="aggregation")
    return advice_for_unknown(name, document["recipe"], JobFile.model_fields)
