"""Reads scenarios, partitions their rows among the members, and splits them into training and test sets."""

import json
import shutil
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from node.app.authoring.files.jobfile import JobFile, read_job_file, with_program
from node.app.authoring.files.program_table import ProgramTable
from node.app.folder.data_links import link_folder
from node.app.practice.processes import ClusterError
from node.base.findings.acceptance import require_accepted
from node.base.limits import GROUP_IDS
from node.base.parquet_folders import is_table_path, suffix_of_pieces
from node.base.read_hints import hints_for_copy
from node.base.sandbox.data_folder import scan
from node.base.table_formats import TABLE_KINDS, table_stem
from node.base.types import is_org_id
from node.learning.data.dealing import deal_table, table_splitter
from node.learning.data.split import write_table
from node.learning.data.table import read_table
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe
from node.learning.spec.split_rule import ByTime
from node.tables.matching import match_names

SCENARIOS = Path(__file__).parent / "scenarios"
SETTINGS = tuple(
    name
    for name, setting in JobFile.model_fields.items()
    if not setting.is_required() and name not in ("participants", "start_with", "members")
)
"""The optional fields that a scenario passes on to its job. All its members take part, and approve at once."""
_INVALID_NAME = "is not a valid organisation name: use 1 to 63 characters from a-z, 0-9, '-' and '_'"


@dataclass(frozen=True, slots=True)
class Scenario:
    """A scenario's job and its members' files."""

    name: str
    title: str
    purpose: str
    folder: Path
    rounds: int
    recipe: dict[str, Any]
    files: dict[str, str]
    settings: dict[str, Any]
    """The fields in `SETTINGS` that the job file has."""
    has_baselines: bool = True
    """False if the program splits the data itself. Each member then gets its file or folder as it is."""
    read_as: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The hints for each file. Partitions are written as they were read, so the job and the baselines need none."""

    @property
    def spec(self) -> JobSpec:
        """The recipe, without the `privacy` in `settings`."""
        return JobSpec.from_json(self.recipe)

    @property
    def label(self) -> str:
        """The name of the label column; empty if the job has none."""
        return self.spec.recipe.label_name

    @property
    def stratum(self) -> str:
        """The column to stratify splits by: the label's classes, or a survival label's event. Empty for regression."""
        label = self.spec.recipe.label
        if isinstance(label, Survival):
            return label.event
        return "" if isinstance(label, Numeric) else self.label


@dataclass(frozen=True, slots=True)
class Share:
    """One member's partition: its training and test data."""

    org: str
    train: Path
    held_out: Path | None
    """None for data that only the program can read, unless it is a folder with `train` and `test` inside."""
    split_key: bytes = field(default=b"", repr=False)
    """The member's secret that selects its validation rows, once it has one."""
    read_as: tuple[str, ...] = ()
    """The hints with which the member approves: they confirm real values that look like missing codes."""
    history_rows: int = 0
    """The number of training rows with which `held_out` starts, so that its other rows have their history."""


def scenario_names() -> list[str]:
    """The names of the built-in scenarios."""
    return sorted(path.parent.name for path in SCENARIOS.glob("*/job.json"))


def read_scenario(named: str) -> Scenario:
    """Read a built-in scenario by name, or a custom one from its folder.

    Raises `ClusterError`, `JobFileError` and `LearnerError`.
    """
    known = scenario_names()
    folder = SCENARIOS / named if named in known else Path(named)
    if not folder.is_dir():
        raise ClusterError(
            f"unknown scenario {named!r}: choose one of {', '.join(known)}, or a folder with a job.json "
            "and one data file per organisation"
        )
    path = next((folder / name for name in ("job.json", "job.toml") if (folder / name).is_file()), None)
    if path is None:
        raise ClusterError(f"{folder} has no job.json or job.toml; draft one from your data with `lepton job new`")
    # Validate the job before any daemon is started.
    job = read_job_file(path)
    parsed = JobFile.read(path, job)
    terms = parsed.terms(path)
    if "members" in job:
        files = _named_files(path, job["members"])
    else:
        files = _discover_files(folder, JobSpec.parse(terms.recipe).recipe, ProgramTable.of(job["recipe"]))
    if terms.participants and set(terms.participants) != files.keys():
        raise ClusterError(f"{path}: every organisation with a data file participates; remove `participants`")
    settings = {name: job[name] for name in SETTINGS if name in job}
    return Scenario(
        folder.resolve().name,
        terms.name,
        terms.purpose,
        folder,
        parsed.rounds,
        with_program(path, job["recipe"]),
        files,
        settings,
    )


def _named_files(path: Path, members: Any) -> dict[str, str]:
    """The data files listed in the job file. Organisation names are validated because they become folder names."""
    if not isinstance(members, dict) or not members:
        raise ClusterError(f'{path}: `members` must map organisations to data files, such as {{"north": "north.csv"}}')
    for org, file in members.items():
        if not is_org_id(org):
            raise ClusterError(f"{path}: {org!r} in `members` {_INVALID_NAME}")
        if not isinstance(file, str) or not file or not (path.parent / file).exists():
            raise ClusterError(f"{path}: the data file of {org} is missing: {file!r}")
    return members


def _discover_files(folder: Path, recipe: Recipe, program: ProgramTable | None) -> dict[str, str]:
    """The tables in the folder, each named after its organisation. Without any, the folders that a program can load."""
    entries = [path for path in sorted(folder.iterdir()) if not path.name.startswith((".", "__"))]
    paths = [path for path in entries if _is_table(path, recipe)]
    if not paths and recipe.uses_load_data:
        assert isinstance(recipe.model, Program), "only a program loads its own data"
        named = (*recipe.model.files, *((program.file,) if program is not None else ()))
        of_program = {part for name in named for part in Path(name).parts[:1]}
        paths = [path for path in entries if path.is_dir() and path.name not in of_program]
    files: dict[str, str] = {}
    for path in paths:
        org = table_stem(path.name)
        if not is_org_id(org):
            raise ClusterError(f"{path} must be named after its organisation, but {org!r} {_INVALID_NAME}")
        if org in files:
            raise ClusterError(f"{folder} has two data files for {org}: {files[org]} and {path.name}")
        files[org] = path.name
    if not files:
        raise ClusterError(
            f"{folder} has no data files: add one per organisation, named after it, such as north.csv "
            f"({', '.join(TABLE_KINDS)})"
        )
    return files


def write_job(scenario: Scenario, root: Path, seed: int) -> tuple[Scenario, Path]:
    """Write the job file that the first member will propose. Returns the scenario with this seed, and the file."""
    seeded = replace(scenario, recipe={**scenario.recipe, "seed": seed})
    path = root / "job.json"
    path.write_text(json.dumps(job_of(seeded), indent=2))
    return seeded, path


def job_of(scenario: Scenario) -> dict[str, Any]:
    """The contents of the scenario's job file."""
    return {
        "name": scenario.title,
        "purpose": scenario.purpose,
        "rounds": scenario.rounds,
        "recipe": scenario.recipe,
        **scenario.settings,
    }


def member_names(scenario: Scenario, count: int | None) -> list[tuple[str, str]]:
    """(organisation, data file) for each member. If there are more members than files, members share a file's rows."""
    files = sorted(scenario.files.items())
    if count is None:
        count = len(files)
    if count < 1:
        raise ClusterError("a network needs at least one member")
    named = []
    for index in range(count):
        org, file = files[index % len(files)]
        repeat = index // len(files)
        named.append((org if repeat == 0 else f"{org}-{repeat + 1}", file))
    for index, (org, file) in enumerate(named):
        if not is_org_id(org):
            problem = "is longer than 63 characters"
        elif org in dict(named[:index]):
            problem = "is already in use"
        else:
            continue
        raise ClusterError(f"cannot create {count} members: the generated name {org!r} {problem}; rename {file}")
    return named


def partition_rows(scenario: Scenario, members: list[tuple[str, str]], root: Path, seed: int) -> list[Share]:
    """Write each member's training rows to its folder, and its test rows to `root/held_out`.

    Raises `ClusterError`, `LearnerError`.
    """
    if not scenario.has_baselines:
        return [_whole_share(org, scenario.folder / file, root / org, may_split=False) for org, file in members]
    members_per_file = Counter(file for _, file in members)
    partitions: dict[str, list[tuple[pa.Table, pa.Table]]] = {}
    for file, parts in members_per_file.items():
        if not _is_table(scenario.folder / file, scenario.spec.recipe):
            if parts > 1:
                raise ClusterError(f"cannot divide {file} among {parts} members: it is not a table")
            continue
        reading: list[str] = []
        table = read_table(scenario.folder / file, scenario.read_as.get(file, ()), scenario.spec.recipe, reading.append)
        # The members' files no longer show what the table's reader has found.
        require_accepted(reading)
        inputs = [column.name for column in scenario.spec.recipe.columns]
        columns = list(dict.fromkeys(filter(None, [scenario.label, scenario.stratum, *inputs])))
        renames = match_names(columns, table.column_names)
        table = table.rename_columns([renames.get(name, name) for name in table.column_names])
        if absent := [name for name in columns if name not in table.column_names]:
            raise ClusterError(f"{scenario.folder / file} is missing columns that the job needs: {', '.join(absent)}")
        partitions[file] = _divide(table, scenario, file, parts, seed)
    shares = []
    for org, file in members:
        if file not in partitions:
            shares.append(_whole_share(org, scenario.folder / file, root / org))
            continue
        train, held_out = partitions[file].pop(0)
        if not len(held_out):
            raise ClusterError(f"{org} has too few rows of {file} to hold any out for testing: {len(train)}")
        history_rows = 0 if scenario.spec.recipe.history is None else len(train)
        held_out = pa.concat_tables([train.slice(0, history_rows), held_out])
        suffix = suffix_of_pieces(scenario.folder / file)
        paths = root / org / "data" / f"train{suffix}", root / "held_out" / f"{org}{suffix}"
        for table, path in zip((train, held_out), paths, strict=True):
            path.parent.mkdir(parents=True, exist_ok=True)
            write_table(table, path)
        read_as = hints_for_copy(scenario.read_as.get(file, ()))
        shares.append(Share(org, *paths, read_as=read_as, history_rows=history_rows))
    return sorted(shares, key=lambda share: share.org)


def _divide(table: pa.Table, scenario: Scenario, file: str, count: int, seed: int) -> list[tuple[pa.Table, pa.Table]]:
    """The training rows and the test rows of each member that shares the file."""
    recipe = scenario.spec.recipe
    if (unit := scenario.settings.get("privacy", {}).get("unit")) not in (None, GROUP_IDS):
        recipe = recipe.model_copy(update={"held_out": unit})
    labels = table[scenario.stratum].to_pylist() if scenario.stratum else [None] * len(table)
    classes = np.array(list(map(str, labels)), object)
    places = deal_table(recipe, table, classes, count, None, seed)
    splitter = table_splitter(recipe, table, scenario.folder / file, scenario.read_as.get(file, ()))
    # Members with random rows of one series or group share a split, or one would train on what another tests on.
    shares_split = isinstance(splitter.rule, ByTime) and not recipe.series_fields
    if splitter.groups is not None:
        shares_split = len(np.unique(splitter.groups * count + places)) > len(np.unique(splitter.groups))
    parts = []
    for place in range(count):
        is_own = places == place
        is_test = is_own & splitter.test(seed, None if shares_split else is_own, classes)
        parts.append((table.filter(pa.array(is_own & ~is_test)), table.filter(pa.array(is_test))))
    return parts


def _is_table(path: Path, recipe: Recipe) -> bool:
    """A program that loads its own data gets a folder or a compressed file as it is."""
    if recipe.uses_load_data:
        return path.suffix.lower() in TABLE_KINDS and not path.is_dir()
    return is_table_path(path)


def _whole_share(org: str, data: Path, member: Path, *, may_split: bool = True) -> Share:
    """Give a member data that only the program can read. A folder is linked, not copied."""
    (member / "data").mkdir(parents=True, exist_ok=True)
    if not data.is_dir():
        return Share(org, Path(shutil.copy(data, member / "data")), None)
    is_split = may_split and (data / "train").is_dir() and (data / "test").is_dir()
    link, _ = link_folder(member, data / "train" if is_split else data)
    # The baselines read the folders directly, where a program could skip linked ones.
    has_baselines = is_split and not any(scan(data / part).links for part in ("train", "test"))
    return Share(org, member / link, data / "test" if has_baselines else None)
