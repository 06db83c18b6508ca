"""Finds the differences between two OpenAPI documents of the HTTP API that would break a client of the older one.

New routes, optional arguments, reply fields and enum values are compatible.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]


def breaking_changes(released: Json, current: Json) -> Iterator[str]:
    """Yield the place and the kind of each incompatible change."""
    requests = _Comparison(released, current, is_request=True)
    replies = _Comparison(released, current, is_request=False)
    for path, route in released["paths"].items():
        old = route["post"]
        new = current["paths"].get(path, {}).get("post", {})
        if new.get("operationId") != old["operationId"]:
            yield f"{path}: removed or renamed"
            continue
        yield from requests.bodies(f"{path} request", old["requestBody"], new["requestBody"])
        for status, reply in old["responses"].items():
            yield from replies.bodies(f"{path} {status}", reply, new["responses"].get(status, {}))


@dataclass(frozen=True, slots=True)
class _Comparison:
    released: Json
    current: Json
    is_request: bool

    def bodies(self, place: str, old: Json, new: Json) -> Iterator[str]:
        for media_type, content in old["content"].items():
            if media_type in new.get("content", {}):
                yield from self._unions(place, content.get("schema", {}), new["content"][media_type].get("schema", {}))
            else:
                yield f"{place}: no longer {media_type}"

    def _unions(self, place: str, old: Json, new: Json) -> Iterator[str]:
        """Each alternative that the sender may use needs one that the receiver understands."""
        before = _alternatives(self.released, old)
        after = _alternatives(self.current, new)
        if self.is_request:
            candidates = [[(sent, accepted) for accepted in after] for sent in before]
        else:
            candidates = [[(accepted, sent) for accepted in before] for sent in after]
        for pairs in candidates:
            yield from min((list(self._schemas(place, *pair)) for pair in pairs), key=len)

    def _schemas(self, place: str, old: Json, new: Json) -> Iterator[str]:
        if old.get("type") != new.get("type"):
            yield f"{place}: type {old.get('type')} became {new.get('type')}"
        if "enum" in new and not set(old.get("enum", ())) <= set(new["enum"]):
            yield f"{place}: enum values were removed"
        if self.is_request:
            yield from (f"{place}: stricter {keyword}" for keyword in _stricter(old, new))
        elif optional := set(old.get("required", ())) - set(new.get("required", ())):
            yield f"{place}: may lack {sorted(optional)}"
        for name, field in old.get("properties", {}).items():
            if name in new.get("properties", {}):
                yield from self._unions(f"{place}.{name}", field, new["properties"][name])
            else:
                yield f"{place}.{name}: removed"
        for keyword in ("items", "additionalProperties"):
            if isinstance(old.get(keyword), dict):
                yield from self._unions(f"{place}[]", old[keyword], new.get(keyword, {}))


def _alternatives(document: Json, schema: Json) -> list[Json]:
    if "$ref" in schema:
        name = schema["$ref"].removeprefix("#/components/schemas/")
        return _alternatives(document, document["components"]["schemas"][name])
    if "anyOf" in schema:
        return [each for option in schema["anyOf"] for each in _alternatives(document, option)]
    return [schema]


def _stricter(old: Json, new: Json) -> Iterator[str]:
    """The keywords with which `new` rejects values that `old` accepted."""
    if set(new.get("required", ())) - set(old.get("required", ())):
        yield "required"
    if "enum" in new and "enum" not in old:
        yield "enum"
    for keyword in ("const", "pattern"):
        if keyword in new and new[keyword] != old.get(keyword):
            yield keyword
    for keyword in ("maximum", "exclusiveMaximum", "maxLength", "maxItems"):
        if new.get(keyword, math.inf) < old.get(keyword, math.inf):
            yield keyword
    for keyword in ("minimum", "exclusiveMinimum", "minLength", "minItems"):
        if new.get(keyword, -math.inf) > old.get(keyword, -math.inf):
            yield keyword
