"""The HTTP API. `node.operations` lists its methods, and docs/http-api.md describes the wire format."""
