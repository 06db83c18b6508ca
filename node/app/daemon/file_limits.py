"""Raises the number of files and connections that the daemon may have open.

Most systems start processes with a limit of 1,024. Strangers could use that up with connections alone, and the daemon
would end because it could not open its own files.
"""

import resource

DESCRIPTORS = 8_192
"""Enough for all connections that the daemon accepts, and several times the files that it needs."""


def settle_descriptors() -> None:
    """Raise the limit as far as the system allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = DESCRIPTORS if hard == resource.RLIM_INFINITY else min(DESCRIPTORS, hard)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
