"""The built-in training programs: examples to start from, which every member runs without approval.

Model files and running jobs are executed with the current source. So an edit must keep the tensors' names and shapes,
and the outputs for the same tensors and inputs. A different model needs a new name.
"""

from pathlib import Path
from typing import Final

from node.base.catalog import Catalog
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe

FOLDER = Path(__file__).parent / "builtin"

TRAINING_PROGRAMS: Final = Catalog(
    FOLDER,
    # After an edit, append the new digest and keep the others.
    {
        "adapters": [
            "79461ed96a2828b52a876ef3b8b4d24f9cafb385de7f5c0929e94655fc3521a6",
            "73ef97cc35b8b811a6d59a90add0a1f9da73ab7762fcfdbf38d4adcc7dcbaa05",
        ],
        "digits": [
            "3b69add93679f97f50ea9f45b787b0310bc427481c79e0440cb43be8e3d87f2f",
            "c86a6fab8c453a7fd4dcf4e862689e1849ac54fc2444275fce4c3be228f32e1b",
        ],
        "perceptron": [
            "7459f775d58796a4119b4c4175964f999a0e0e219ecacf92c7a931ff811be828",
            "63ae44097c3df1cd733cdf5eba8943b5cf643b9dd13a224de9fc692bec8d513b",
        ],
        "resnet": [
            "08e29a88bf61b86c3df1c7c656f6b914008f2fd977422ff42f675fe318136f29",
            "b88ef14b6b2906226a8a7e9e10c5d4e87af427fdc109344b77a54a9c277b750c",
            "48435bfbac5ccf1265af7efab26ae944ee66f610455f8b1fc2ba42e7907327cd",
        ],
    },
)


def builtin_programs() -> dict[str, str]:
    """Their sources by name, such as `digits`."""
    return TRAINING_PROGRAMS.sources


def is_builtin(program: Program) -> bool:
    """Whether the program is a version of one of them."""
    return TRAINING_PROGRAMS.name_of(program.digest) is not None


def source_to_run(program: Program) -> str:
    """The program's source; for a built-in program, the current one."""
    return TRAINING_PROGRAMS.source_for(program.digest) or program.source


def needs_secret_seeds(recipe: Recipe) -> bool:
    """Whether the job runs custom code, and has not opted out."""
    return isinstance(recipe.model, Program) and not is_builtin(recipe.model) and not recipe.reproducible
