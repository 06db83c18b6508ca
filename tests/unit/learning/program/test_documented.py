"""Runs the code and job settings that the two pages about programs show."""

import json
import re
import tomllib
from pathlib import Path

import pytest

from node.app.authoring.files.jobfile import with_program
from node.base.sandbox import requirements
from node.base.sandbox.bundle import files_in
from node.learning.data.examples import read_rows
from node.learning.evaluation.dry_run import try_job
from node.learning.program.instance import restart_program
from node.learning.program.loader import config_of, unload_program
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE
from tests.unit.base.sandbox.test_bundle import write

DOCS = Path(__file__).resolve().parents[4] / "docs"
TRAINING = {"training": {"epochs": 4, "batch_rows": 8, "optimiser": "adam", "learning_rate": 0.1}, "seed": 0}
SEGMENTER = """
import pathlib, torch

class Scans:
    def __init__(self, folder):
        self.paths = sorted(pathlib.Path(folder).rglob("*.txt"))

    def __len__(self):
        return len(self.paths)

    def __getitem__(self, index):
        image = torch.randn(1, 4, 4, generator=torch.Generator().manual_seed(index))
        return image, (image > 0).float()

load_data = lambda path, config: Scans(path)
build_model = lambda config: torch.nn.Conv2d(1, 1, 1)
loss = lambda model, batch: torch.nn.functional.binary_cross_entropy_with_logits(model(batch[0]), batch[1])
"""


@pytest.fixture(autouse=True)
def _process_for_programs(monkeypatch, tmp_path):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    restart_program()
    unload_program()


def block(page, marker):
    """The page's only code block that contains the marker."""
    blocks = re.findall(r"^```[^\n]*\n(.*?)^```$", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL)
    (text,) = (text for text in blocks if marker in text)
    return text


def recipe_of(folder, settings, **changes):
    recipe = with_program(folder / "job.toml", tomllib.loads(settings)["recipe"] | changes)
    return json.dumps(TRAINING | recipe).encode()


def test_the_first_program_trains_on_a_table(tmp_path):
    rows = "x,y\n" + "".join(f"{number},{int(number >= 40)}\n" for number in range(80))
    write(tmp_path, {"mine.py": block("programs.md", "def build_model"), "rows.csv": rows})
    columns = [{"kind": "numeric", "name": "x"}]
    content = recipe_of(tmp_path, block("programs.md", "width = 64"), label="y", columns=columns)

    assert try_job(content, tmp_path / "rows.csv", 1).held_out.auc > 0.9
    assert config_of(JobSpec.parse(content).recipe)["width"] == 64


def test_dice_is_measured_on_held_out_patients(tmp_path):
    source = SEGMENTER + block("programs.md", "def group_ids") + block("programs.md", "def evaluate")
    scans = write(tmp_path / "scans", {f"patient{number // 5}/{number}.txt": "" for number in range(40)})
    content = recipe_of(tmp_path, block("programs.md", "metric = "), model={"kind": "program", "source": source})

    evaluation = try_job(content, scans, 3).held_out

    assert evaluation.headline == evaluation.metrics["dice"] > 0.9
    assert read_rows(JobSpec.parse(content).recipe, scans, labelled=True).examples.groups[4:6] == [
        b"patient0",
        b"patient1",
    ]


def test_extra_files_are_listed_or_shared(tmp_path):
    layout = ["program.py", "layers/unet.py", "requirements.txt"]
    assert all(name in block("environments.md", "segmenter/") for name in layout)
    write(tmp_path / "tuner", dict.fromkeys(layout, ""))
    write(tmp_path, {"mine.py": SEGMENTER, "weights.safetensors": "1", "smollm2/config.json": "{}"})

    listed = JobSpec.parse(recipe_of(tmp_path, block("programs.md", "weights.safetensors"))).recipe
    shared = JobSpec.parse(recipe_of(tmp_path, block("environments.md", "share_files"))).recipe

    assert (list(config_of(listed)["files"]), listed.model.shared) == (["weights.safetensors"], {})
    assert shared.model.shared == {"smollm2/config.json": 2}
    assert config_of(shared)["files"]["smollm2"] == str(tmp_path / "smollm2")
    assert list(files_in(shared.model.source)) == layout


def test_inline_metadata_declares_requirements():
    declared = requirements.requirements_of(block("environments.md", "/// script"))

    assert [str(requirement) for requirement in declared] == ["monai>=1.4", "nibabel"]
