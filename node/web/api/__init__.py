"""The HTTP API. `node.app.operations` lists its methods, and docs/http-api.md describes the wire format."""
