"""Distributed task execution. Start with `engine`.

Commands read the store too, so this module must not import the engine, which they would wait for.
"""

from node.engine.tasks.documents import Inputs
from node.engine.tasks.store import TaskStore

__all__ = ["Inputs", "TaskStore"]
