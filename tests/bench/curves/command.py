"""The command line of `scripts/bench curves`, and what it finds out about each scenario."""

import argparse
import json
import os
import sys
import tempfile
from contextlib import redirect_stdout
from dataclasses import dataclass
from pathlib import Path

from node.app.practice.command import SpawnOptions, spawn
from node.app.practice.plan import read_scenario
from node.app.practice.signals import interrupted
from node.base.errors import EXPLAINED
from node.learning.data.table import read_table
from node.learning.evaluation.predict import judge
from node.learning.spec.recipe import FILES_VARIABLE
from tests.bench.curves.drawing import Curve, draw
from tests.bench.scenarios import classifier_scenarios

DESCRIPTION = """\
Runs the scenarios of `lepton spawn`, and draws their learning curves for the manual.

scripts/bench curves                    all five: writes docs/curves/NAME.svg, and prints the table of
                                        docs/try.md#try-the-other-scenarios; takes some minutes
scripts/bench curves heart digits       some of them
scripts/bench curves --dir runs         keep the networks' folders in runs/. A scenario that is already there is
                                        redrawn without training

The models of all training rounds are compared on the held-out rows of all members.
"""
DOCS = Path(__file__).parents[3] / "docs"
HEAD = """\
| scenario | members | training rows | test rows | federated | centralized | local mean | local best |
|---|---|---|---|---|---|---|---|"""


@dataclass(frozen=True, slots=True)
class Result:
    """One scenario's figures; areas under the ROC curve, on the held-out rows of all members."""

    members: int
    training_rows: int
    held_out_rows: int
    curve: Curve
    best_local: float
    error: float | None
    """The standard error of the shared model's area; None for more than two classes."""


def main() -> None:
    """Parse the options and run; exit code 0 only when every scenario was drawn."""
    options = _options()
    try:
        if options.dir is not None:
            _run(options.scenario, options.dir)
        else:
            with tempfile.TemporaryDirectory(prefix="curves-") as folder:
                _run(options.scenario, Path(folder))
    except KeyboardInterrupt:
        sys.exit(interrupted("curves"))
    except EXPLAINED as error:
        sys.exit(f"curves: {error}")


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/bench curves", description=DESCRIPTION, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("scenario", nargs="*", help=f"{', '.join(classifier_scenarios())} (default: all)")
    parser.add_argument("--dir", type=Path, help="keep the networks' folders here, and use those that are here")
    options = parser.parse_args()
    if unknown := set(options.scenario) - set(classifier_scenarios()):
        parser.error(
            f"there is no scenario {', '.join(sorted(unknown))}: name some of {', '.join(classifier_scenarios())}"
        )
    options.scenario = options.scenario or classifier_scenarios()
    return options


def _run(scenarios: list[str], root: Path) -> None:
    root.mkdir(parents=True, exist_ok=True)
    rows = []
    for name in scenarios:
        # Programs run only where this names their folder; the scenarios' programs come with Lepton.
        os.environ[FILES_VARIABLE] = str(read_scenario(name).folder)
        if not (root / f"{name}.json").exists():
            _spawn(name, root)
        result = _result(name, root)
        (DOCS / "curves").mkdir(exist_ok=True)
        (DOCS / "curves" / f"{name}.svg").write_text(draw(result.curve))
        rows.append(_row(name, result))
    print("\n".join((HEAD, *rows)))


def _spawn(name: str, root: Path) -> None:
    wanted = SpawnOptions(name, None, None, seed=0, keep=False, dir=root / name, json=root / f"{name}.json")
    # The table of all scenarios alone goes to this command's output.
    with redirect_stdout(sys.stderr):
        code = spawn(wanted)
    if code:
        sys.exit(code)


def _result(name: str, root: Path) -> Result:
    run = json.loads((root / f"{name}.json").read_text())
    overall = run["overall"]
    held_out = sorted((root / name / "held_out").iterdir())
    models = Path(run["model_path"]).parent
    rounds = range(1, run["rounds"] + 1)
    found = [judge((models / f"round-{number}.safetensors").read_bytes(), held_out) for number in rounds]
    federated = tuple(one.auc for one in found if one.auc is not None)
    assert len(federated) == len(rounds), "every scenario has held-out rows of all classes"
    return Result(
        members=len(run["members"]),
        training_rows=sum(read_table(path).num_rows for path in (root / name).glob("*/data/train.*")),
        held_out_rows=found[-1].rows,
        curve=Curve(name, federated, overall["auc_pooled"], overall["auc_alone_mean"]),
        best_local=overall["auc_alone_best"],
        error=found[-1].auc_error,
    )


def _row(name: str, result: Result) -> str:
    curve = result.curve
    counts = (result.members, result.training_rows, result.held_out_rows)
    federated = f"{curve.federated[-1]:.3f}" + ("" if result.error is None else f" ± {result.error:.3f}")
    others = (f"{area:.3f}" for area in (curve.centralized, curve.local_only, result.best_local))
    cells = (f"`{name}`", *(f"{count:,}" for count in counts), federated, *others)
    return f"| {' | '.join(cells)} |"
