"""Every kind of TOML or JSON file that users write is refused beyond its limits, and the error names the limit."""

import tomllib

import pytest

from node.api.errors import InvalidArgument
from node.api.resources import _read_offer
from node.app.authoring.drafts.flower import FlowerError, read_project
from node.app.authoring.files.job_proposal import JobFileError
from node.app.authoring.files.jobfile import read_job_file
from node.app.authoring.files.rules.rulesfile import RulesFileError, read_rules
from node.app.authoring.files.schemafile import SchemaFileError, read_schema_file
from node.app.authoring.files.studyfile import StudyFileError, read_study_file
from node.app.folder.settings import SettingsError, read_settings
from node.app.tasks.taskfile import TaskFileError, read_task_file
from node.base.config_files import parse_toml
from node.base.file_limits import NESTING_MAX, OversizedError
from node.tables import TableError, read_conversions

READERS = {
    "job.toml": (read_job_file, JobFileError),
    "study.toml": (read_study_file, StudyFileError),
    "schema.toml": (read_schema_file, SchemaFileError),
    "rules.toml": (read_rules, RulesFileError),
    "task.toml": (read_task_file, TaskFileError),
    "offer.toml": (lambda path: _read_offer(path, ""), InvalidArgument),
    "node.toml": (lambda path: read_settings(path.parent), SettingsError),
    "pyproject.toml": (lambda path: read_project(path.parent), FlowerError),
    "conversions.toml": (lambda path: read_conversions(path.read_text()), TableError),
}
NESTING = "32 levels of nesting"
OVERSIZED = {
    "dotted key": (".".join(["a"] * 30_000) + " = 1", NESTING),
    "quoted key": (" . ".join(['"a"', "'b'"] * 15_000) + " = 1", NESTING),
    "key after strings": ("a = '''\n\"#'''' # \"\"\"\nb = \"\\\\\"\n" + "c." * 30_000 + "c = 1", NESTING),
    "header": ("[[" + "a." * 30_000 + "a]]", NESTING),
    "arrays": ("a = " + "[" * 50_000, NESTING),
    "inline tables": ("a = " + "{a.a.a.a = " * 10 + "1" + "}" * 10, NESTING),
    "number": ("a = 0x" + "f" * 100_000, "1,000 digits"),
    "size": ("#" * (5 << 20), "(1 MiB|4 MiB|262,144 bytes)"),
}


@pytest.mark.parametrize("name", READERS)
@pytest.mark.parametrize("case", OVERSIZED)
def test_an_oversized_toml_file_is_refused(tmp_path, name, case):
    (read, error), (text, limit) = READERS[name], OVERSIZED[case]
    (tmp_path / name).write_text(text)

    with pytest.raises(error, match=f"exceeds the limit of {limit}"):
        read(tmp_path / name)


@pytest.mark.parametrize("depth", [NESTING_MAX + 1, 900, 100_000])
def test_a_deeply_nested_json_job_is_refused(tmp_path, depth):
    (tmp_path / "job.json").write_text('{"a":' * depth + "1" + "}" * depth)

    with pytest.raises(JobFileError, match=f"exceeds the limit of {NESTING}"):
        read_job_file(tmp_path / "job.json")


def test_an_exponent_beyond_any_decimal_is_an_error(tmp_path):
    (tmp_path / "schema.toml").write_text("a = 1e" + "9" * 30)

    with pytest.raises(SchemaFileError, match="exponent is too large"):
        read_schema_file(tmp_path / "schema.toml")


def test_dots_digits_and_brackets_in_strings_and_comments_do_not_count():
    text = "a." * 100 + "[" * 100 + "9" * 2_000
    strings = [f'"\\"{text}"', f"'{text}'", f'"""\n""{text}\\"""""', f"'''\n''{text}'''''", f"1 # {text}"]
    document = "\n".join(f"key{at} = {string}" for at, string in enumerate(strings)) + f"\nfloats = {[0.5] * 100}"

    assert parse_toml(document) == tomllib.loads(document)


def test_the_nesting_limit_is_exact():
    key = ".".join(["a"] * NESTING_MAX)

    assert parse_toml(f"{key} = 1") == tomllib.loads(f"{key} = 1")
    with pytest.raises(OversizedError):
        parse_toml(f"{key} = [1]")
