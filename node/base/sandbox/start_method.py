"""How users' code starts its own processes, such as a data loader's workers."""

import multiprocessing
import sys


def fork_by_default() -> None:
    """On Linux, make `multiprocessing` fork, unless the code chooses another method.

    Python's default pickles the arguments, which fails for lambdas, and runs a script's top level again.
    Its processes would also lack Lepton's seeding.
    """
    if sys.platform == "linux":
        # After `set_start_method`, the code's own call of it would fail.
        vars(multiprocessing.context)["_default_context"]._default_context = multiprocessing.get_context("fork")
