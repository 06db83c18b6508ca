"""The OpenAPI document, which describes the requests and replies."""

from functools import cache
from typing import Any, Final, NotRequired, TypedDict

from pydantic import TypeAdapter
from pydantic.json_schema import JsonSchemaMode

from node.api.http import shapes
from node.api.http.documents import arguments_of, reply_of
from node.api.http.methods import KEY_HEADER, PREFIX, REPLY_S, http_method, is_read, path_of
from node.app.operations.table import http_methods

_FILE: Final = {"*/*": {"schema": {"type": "string", "contentMediaType": "application/octet-stream"}}}

_KEY: Final = {
    "name": KEY_HEADER,
    "in": "header",
    "description": "A unique text. Repeating the request with it returns the first reply, until the daemon restarts.",
    "schema": {"type": "string", "maxLength": 255},
}


class Unfinished(TypedDict):
    """The call continues. Call `poll` until the status is no longer 202."""

    poll: shapes.Poll
    notices: list[str]
    messages: NotRequired[list[shapes.MessageDetails]]


class Failed(TypedDict):
    """The call failed. With status 409, repeat it with `confirmed` once you agree to the question."""

    error: shapes.Error
    notices: list[str]
    messages: NotRequired[list[shapes.MessageDetails]]


@cache
def openapi() -> dict[str, Any]:
    """The OpenAPI 3.1 document. Blocking."""
    adapters: dict[str, TypeAdapter[Any]] = {
        "202": TypeAdapter(Unfinished),
        "default": TypeAdapter(Failed),
        "uploads": reply_of("uploads"),
        **{name: reply_of(name) for name in http_methods() if http_method(name).result is not bytes},
        **{f"{name}()": arguments_of(name) for name in http_methods()},
    }
    mode: JsonSchemaMode = "validation"
    schemas, definitions = TypeAdapter.json_schemas(
        [(key, mode, adapter) for key, adapter in adapters.items()], ref_template="#/components/schemas/{model}"
    )
    content = {key: {"application/json": {"schema": schema}} for (key, _), schema in schemas.items()}

    def operation(name: str, summary: str, body: dict[str, Any]) -> dict[str, Any]:
        return {
            "operationId": name.replace(".", "_"),
            "tags": [name.partition(".")[0]],
            "summary": summary,
            "parameters": [_KEY] if name in http_methods() and not is_read(name) else [],
            "requestBody": {"required": True, "content": body},
            "responses": {
                "200": {"description": "The result.", "content": content.get(name, _FILE)},
                "202": {"description": f"Not finished within {REPLY_S:.0f} seconds.", "content": content["202"]},
                "default": {"description": "An error, or a question.", "content": content["default"]},
            },
        }

    paths: dict[str, Any] = {
        path_of(name).removeprefix(PREFIX): {"post": operation(name, http_method(name).summary, content[f"{name}()"])}
        for name in http_methods()
    }
    paths["/uploads/{name}"] = {
        "parameters": [{"name": "name", "in": "path", "required": True, "schema": {"type": "string"}}],
        "post": operation("uploads", "Store a file for one later call. The result names it there.", _FILE),
    }
    return {
        "openapi": "3.1.0",
        "info": {"title": "Lepton", "version": "1"},
        # Relative to this document, so it holds under a proxy's sub-path.
        "servers": [{"url": "."}],
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "schemas": definitions["$defs"],
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }
