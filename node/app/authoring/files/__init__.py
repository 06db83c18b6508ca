"""Reads and checks the files that users write: jobs, studies, schemas and contracts."""
