"""The HTTP API. `node.api.http.methods` lists its methods, and docs/http-api.md describes the wire format."""
