"""Compares the purposes that people state for data sets, studies and jobs."""


def is_same_purpose(first: str, second: str) -> bool:
    """Whether they differ at most in case and spacing."""
    return first.casefold().split() == second.casefold().split()
