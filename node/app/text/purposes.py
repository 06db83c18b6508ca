"""Compares the purposes that people state for data sets, grants, studies and jobs."""


def normal_purpose(purpose: str) -> str:
    """Without differences in case and spacing."""
    return " ".join(purpose.casefold().split())


def is_same_purpose(first: str, second: str) -> bool:
    """Whether they differ at most in case and spacing."""
    return normal_purpose(first) == normal_purpose(second)
