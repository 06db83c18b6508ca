"""The built-in program `check` imports this name. Editing it would change the digest by which older daemons know it."""

from node.app.authoring.files.schemafile import read_schema_file

__all__ = ["read_schema_file"]
