"""A builder for ONNX graphs."""

import itertools
from typing import Any

import numpy as np
from onnx import TensorProto, helper, numpy_helper


class Graph:
    """Builds an ONNX graph. Methods add nodes and return the names of their outputs."""

    def __init__(self) -> None:
        self.nodes: list[Any] = []
        self.inputs: list[Any] = []
        self.constants: list[Any] = []
        self._checks: list[str] = []
        self._numbers = itertools.count()

    def add(self, kind: str, inputs: list[str], **attributes: Any) -> str:
        """Add a node with one output."""
        name = f"lepton/{kind}_{next(self._numbers)}"
        self.nodes.append(helper.make_node(kind, inputs, [name], name=name, **attributes))
        return name

    def constant(self, value: Any, kind: Any = np.float64) -> str:
        """Add a constant tensor."""
        name = f"lepton/constant_{len(self.constants)}"
        self.constants.append(numpy_helper.from_array(np.asarray(value, kind), name))
        return name

    def with_checks(self, features: str) -> str:
        """The same features, made to depend on every check so that no runtime prunes one."""
        return self.add("Sum", [features, *self._checks])

    def reject(self, is_invalid: str, reason: str) -> None:
        """Fail the run if any row is invalid.

        ONNX has no assertion, but an index out of bounds is an error, and the runtime's message names the node.
        """
        index = self.add("Cast", [is_invalid], to=TensorProto.INT64)
        self._checks.append(self.add("Gather", [self.constant([0], np.float32), index]))
        self.nodes[-1].name = reason

    def float32(self, name: str) -> str:
        """Cast a tensor to float32."""
        return self.add("Cast", [name], to=TensorProto.FLOAT)
