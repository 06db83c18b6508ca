"""Keeps the import paths of the packages that moved after release 0.7.0.

Users' programs and pickles name modules such as `node.ml.ports`. Importing such a name returns the very module that has
the current name, so there is only one `LearnerError` to catch. Lepton itself uses only the current names.

Every process imports this module, so it must stay fast to import.
"""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType
from typing import TYPE_CHECKING, Final, cast

if TYPE_CHECKING:
    from importlib.abc import Loader

MOVED_PACKAGES: Final = {
    "node.authoring": "node.app.authoring",
    "node.common": "node.app.text",
    "node.documents": "node.app.documents",
    "node.linkage": "node.analytics.linkage",
    "node.local": "node.app.practice",
    "node.ml": "node.base.ml",
    "node.operations": "node.app.operations",
    "node.operator": "node.edge.rpc",
    "node.programs": "node.base.sandbox",
    "node.simulation": "node.api.simulation",
}
"""The current name of each package, by its name in 0.7.0."""


def current_name(name: str) -> str | None:
    """The current name of a module in a moved package, or None for any other module."""
    for earlier, current in MOVED_PACKAGES.items():
        if name == earlier or name.startswith(f"{earlier}."):
            return current + name.removeprefix(earlier)
    return None


class AliasImporter:
    """Finds and loads the earlier names.

    It must precede Python's path finder in `sys.meta_path`. That one would find `ports.py` in the folder of the alias
    `node.ml`, and execute it a second time.
    """

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        current = current_name(name)
        if current is None or find_spec(current) is None:
            return None
        return ModuleSpec(name, cast("Loader", self), loader_state=current)

    def create_module(self, spec: ModuleSpec) -> None:
        # Returning the real module would overwrite its `__spec__`, so Python creates a placeholder instead. Importing
        # first keeps other threads from finding that placeholder during a slow import.
        import_module(spec.loader_state)

    def exec_module(self, module: ModuleType) -> None:
        # An import returns whatever `sys.modules` holds after this call.
        spec = cast(ModuleSpec, module.__spec__)
        sys.modules[spec.name] = sys.modules[spec.loader_state]
