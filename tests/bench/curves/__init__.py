"""`scripts/bench curves`: runs the scenarios, and draws how good the shared model was after each training round."""

from tests.bench.curves.command import main

__all__ = ["main"]
