"""Allowed programs, as permits."""

from node.core.permits import Kind, Name, Permit


def program_permit(sha256: str) -> Permit:
    """Lets any job or task run the program, if its other permits allow that."""
    return Permit(Name.of(Kind.PROGRAM, sha256), "may run in jobs and tasks")
