"""Distributed task execution. Start with `engine`."""

from node.engine.tasks.dependencies import TaskDependencies
from node.engine.tasks.documents import Inputs
from node.engine.tasks.engine import TaskEngine
from node.engine.tasks.runner import DataSets, ReleasePolicy
from node.engine.tasks.store import TaskStore

__all__ = ["DataSets", "Inputs", "ReleasePolicy", "TaskDependencies", "TaskEngine", "TaskStore"]
