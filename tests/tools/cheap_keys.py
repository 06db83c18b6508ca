"""Makes the key files that this process writes cheap to open.

The Argon2 parameters are stored in each key's header, so any daemon or command opens these keys quickly too.
"""

from node.edge.storage import keys

CHEAP = {"_MEMORY_KIB": 8, "_PASSES": 1, "_LANES": 1}
PRODUCTION = {name: getattr(keys, name) for name in CHEAP}


def install() -> None:
    """Use the cheapest parameters that Argon2 allows."""
    vars(keys).update(CHEAP)
