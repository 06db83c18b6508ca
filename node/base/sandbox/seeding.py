"""Seeds the random number generators of a program's process, so that it gives the same result on every machine.

numpy and torch take time and memory to import, so they are seeded only if the program imports them.
"""

import random
import sys
from collections.abc import Callable, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any, Final


def _seed_numpy(module: Any, seed: int) -> None:
    module.seed(seed)
    # `default_rng()` and `SeedSequence()` without a seed take their entropy from this function.
    module.bit_generator.randbits = random.Random(f"numpy {seed}").getrandbits


def _seed_torch(module: Any, seed: int) -> None:
    module.manual_seed(seed)


_LIBRARIES: Final[dict[str, Callable[[Any, int], None]]] = {"numpy.random": _seed_numpy, "torch": _seed_torch}


class Seeding:
    """Seeds the libraries that are loaded, and as an import hook those that an item imports while it runs."""

    def __init__(self) -> None:
        self._seed: int | None = None
        sys.meta_path.insert(0, self)

    def seed(self, seed: int | None) -> None:
        """Seed all generators for the next item. None leaves them as they are."""
        self._seed = seed
        if seed is not None:
            random.seed(seed)
        for name in _LIBRARIES.keys() & sys.modules.keys():
            self._seed_library(sys.modules[name])

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target) if name in _LIBRARIES else None
        if spec is None or not isinstance(spec.loader, SourceFileLoader):
            return None
        spec.loader = NotifyingLoader(name, spec.loader.path, self._seed_library)
        return spec

    def _seed_library(self, module: ModuleType) -> None:
        if self._seed is not None:
            _LIBRARIES[module.__name__](module, self._seed)


class NotifyingLoader(SourceFileLoader):
    """Calls a function when the module has been executed."""

    def __init__(self, name: str, path: str, on_loaded: Callable[[ModuleType], None]) -> None:
        super().__init__(name, path)
        self._on_loaded = on_loaded

    def exec_module(self, module: ModuleType) -> None:
        # An import that draws numbers would make a process's first item differ from the same item run later.
        state = random.getstate()
        super().exec_module(module)
        random.setstate(state)
        self._on_loaded(module)
