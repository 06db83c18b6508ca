"""The pytest fixtures that `pytest_plugins = ["lepton.testing"]` adds."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from node.testing.local_network import Network


@pytest.fixture
def lepton_network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., Any]]:
    """A function that starts a blocking network, given the keyword arguments of `Network`. It stops after the test."""
    with ExitStack() as stack:

        def start(**options: Any) -> Any:
            return stack.enter_context(Network(tmp_path_factory.mktemp("lepton"), **options))

        yield start
