"""`scripts/search soak`: runs real daemons under load with random faults, and checks them at the end.

`plan` draws the faults from a seed, `run` performs the test, `checks` judges the result.
"""

from tests.tools.soak.command import main

__all__ = ["main"]
