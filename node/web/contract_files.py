"""Converts between the text of a contract, which users edit and send, and what the Python client takes and returns."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from node.api import InvalidArgument
from node.api.contracts import InvalidContract
from node.web.staging import staged_text

ACTIONS: Final = ("contracts.check", "contracts.deploy", "contracts.upgrade")
"""These take the `text` of a contract in place of its `file`."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


@contextmanager
def contract_file(text: str) -> Iterator[Path]:
    """A temporary file with the text. An `InvalidContract` becomes an error whose message lists its problems."""
    with staged_text("contract.toml", text) as file:
        try:
            yield file
        except InvalidContract as error:
            lines = [str(error)]
            for problem in error.troubles:
                place = f"line {problem.spot.line}, column {problem.spot.column}: " if problem.spot else ""
                rule = f"rule {problem.rule}: " if problem.rule else ""
                lines.append(f"{place}{rule}{problem.words}")
            raise InvalidArgument("\n".join(lines)) from error


def contract_text(version: Mapping[str, Any]) -> str:
    """The file of a deployed version. The ledger has neither its comments nor its test cases."""
    data = [name.partition("/")[2] for name in version["data"]]
    lines = _assignments({"name": version["name"], "data": data})
    if version["dates"]:
        lines += ["", "[dates]"]
    for name, time_ms in version["dates"].items():
        lines.append(f"{name} = {(_EPOCH + timedelta(milliseconds=time_ms)).isoformat()}")
    for rule in version["lines"]:
        lines += ["", "[[rule]]", *_assignments(rule)]
    lines += ["", "[otherwise]", *_assignments(version["otherwise"])]
    return "\n".join(lines) + "\n"


def _assignments(table: Mapping[str, Any]) -> list[str]:
    return [f"{key} = {_toml_value(value)}" for key, value in table.items() if value != ""]


def _toml_value(value: str | list[str]) -> str:
    # A literal string keeps the quotes in a condition readable.
    if isinstance(value, str) and '"' in value and "'" not in value and value.isprintable():
        return f"'{value}'"
    return json.dumps(value, ensure_ascii=False)
