"""Answers the calls of a rehearsal in R, in the documents of the HTTP API.

R keeps a folder with the sites' tables and `setup.json`, and starts one process for each call. The folder also keeps
the results, so that a saved file has the same noise as the result that R has shown.
"""

import asyncio
import secrets
from pathlib import Path
from typing import Any, Final

from pydantic import TypeAdapter, ValidationError
from pydantic_core import to_json

from node.analytics.reports import output
from node.analytics.spec.kinds import KINDS
from node.api import QueryBlocked
from node.api.errors import InvalidArgument
from node.api.http.documents import arguments_of, meaning_of, reply_of
from node.api.simulation.rehearsal import Rehearsal, Setup
from node.base.errors import ExplainedError, describe_errors
from node.base.messages import Message

_METHODS: Final = ("studies.get", "stats.result", "stats.download", *(f"stats.{kind}" for kind in KINDS))


def answer(folder: Path, method: str) -> None:
    """Read the arguments from `request.json`, and write `reply.json`. A download is written to `download`."""
    try:
        reply = _call(folder, method, _arguments(folder, method))
    except ExplainedError as error:
        rule = {"query": "", "rule": error.rule} if isinstance(error, QueryBlocked) else {}
        details = {"type": type(error).__name__, "message": error.message, **rule}
        reply = {"error": details | meaning_of(Message(error.message))}
    (folder / "reply.json").write_bytes(to_json(reply, inf_nan_mode="strings"))


def _arguments(folder: Path, method: str) -> dict[str, Any]:
    if method not in _METHODS:
        raise InvalidArgument("A rehearsal only answers queries. For anything else, connect to a member.")
    try:
        arguments = arguments_of(method).validate_json((folder / "request.json").read_bytes())
    except ValidationError as error:
        raise InvalidArgument(f"Invalid arguments: {describe_errors(error)}.") from error
    return {name: value for name, value in arguments.items() if name not in ("study", "wait_s")}


def _call(folder: Path, method: str, arguments: dict[str, Any]) -> dict[str, Any]:
    setup = TypeAdapter(Setup).validate_json((folder / "setup.json").read_bytes())
    rehearsal = Rehearsal(setup, keeps_fits=True, folder=folder)
    results = reply_of("stats.result")
    if method == "studies.get":
        study, notes = rehearsal.approved()
        return {"result": {"plan": study.plan.model_dump(), "sites": study.sites}, "notices": notes}
    if method in ("stats.result", "stats.download"):
        if not (stored := folder / f"{arguments['query']}.json").exists():
            raise InvalidArgument("This rehearsal has no result with that id.")
        reply = results.validate_json(stored.read_bytes())
        if method == "stats.download":
            (folder / "download").write_bytes(output.render(reply["result"]["report"], arguments["format"]))
    else:
        result = asyncio.run(getattr(rehearsal, method.removeprefix("stats."))(**arguments))
        reply = {"result": {"id": result.id or secrets.token_hex(4), "report": result.report}, "notices": []}
    document: dict[str, Any] = results.dump_python(reply)
    (folder / f"{reply['result']['id']}.json").write_bytes(to_json(document, inf_nan_mode="constants"))
    return document
