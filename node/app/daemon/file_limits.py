"""Raises the daemon's file descriptor limit.

The usual default is 1,024. Unauthenticated connections alone could exhaust that, and the daemon would exit when it
failed to open its own files.
"""

import resource

DESCRIPTORS = 8_192
"""Enough for all connections that the daemon accepts, and several times the files that it needs."""


def raise_descriptor_limit() -> None:
    """Raise the limit as far as the system allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = DESCRIPTORS if hard == resource.RLIM_INFINITY else min(DESCRIPTORS, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
