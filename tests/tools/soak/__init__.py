"""`scripts/search soak`: runs real daemons under load with random faults, and checks them at the end.

`plan` draws the faults from a seed, and `run` performs them during `load` and `work`. `diagnosis` judges what the
operators are told, and `checks` the result.
"""

from tests.tools.soak.command import main

__all__ = ["main"]
