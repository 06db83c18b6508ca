"""Task files, times and sizes, as people write them."""

import pytest

from node.api import Member
from node.app.folder.settings import Folder
from node.app.tasks.allowlist import Programs
from node.app.tasks.generators import generator_warnings
from node.app.tasks.taskfile import TaskFileError, prepare, read_task_file, shared_files
from node.app.text.units import AmountError, duration_ms, exact_duration, format_duration, format_mb, size_mb
from node.engine.tasks import TaskStore
from node.engine.tasks.documents import read_inputs
from node.learning.spec.models import Program

PROGRAM = "def run(item, data, config):\n    return item\n"


def prepared(root, text):
    """The terms and the inputs of a task file, beside which a program and a table lie."""
    (root / "mine.py").write_text(PROGRAM)
    (root / "rows.csv").write_text("age,ill\n" + "".join(f"{age},1\n" for age in range(50, 75)))
    (root / "model.bin").write_bytes(b"model")
    (root / "task.toml").write_text(f'program = "mine.py"\n{text}')
    terms = prepare(root, root / "task.toml", read_task_file(root / "task.toml"), {})
    return terms, read_inputs(TaskStore(root / "tasks").input(terms.inputs.hex()).read_bytes())


def test_items_are_a_number_or_a_list(tmp_path):
    terms, inputs = prepared(tmp_path, 'split = 7\nneeds = { memory = "2 GB" }\nrun_at_most = "90 s"\n')
    assert (terms.items, terms.needs.memory_mb, terms.run_at_most_ms, inputs.item(3)) == (7, 2_000, 90_000, 3)

    terms, inputs = prepared(tmp_path, 'split = ["a", "b"]\n')
    assert (terms.items, inputs.item(1)) == (2, "b")


@pytest.mark.tier("ci")
@pytest.mark.usefixtures("forked_tasks")
def test_a_task_may_need_more_than_its_owners_machine_has(tmp_path):
    (tmp_path / "node.toml").write_text('org = "ada"\nlisten = "127.0.0.1:7400"\n[compute]\nmemory_mb = 1000\n')
    (tmp_path / "task.toml").write_text('program = "train"\nneeds = { cpu = 16, memory = "32 GB" }\n')

    terms = prepare(tmp_path, tmp_path / "task.toml", read_task_file(tmp_path / "task.toml"), {})

    assert (terms.items, terms.needs.cpu, terms.needs.memory_mb) == (1, 16, 32_000)


def test_files_may_have_any_plain_name_and_the_task_file_a_byte_order_mark(tmp_path):
    for name in ("Köln 2024 (1).csv", ".hidden"):
        (tmp_path / name).write_text("a\n1\n")

    _, inputs = prepared(tmp_path, 'split = 1\nfiles = ["Köln 2024 (1).csv"]\n')
    (tmp_path / "windows.toml").write_text('program = "search"\r\n', "utf-8-sig")

    assert list(inputs.files) == ["Köln 2024 (1).csv"]
    assert read_task_file(tmp_path / "windows.toml").program == "search"
    with pytest.raises(TaskFileError, match=r"rename .*hidden"):
        prepared(tmp_path, 'split = 1\nfiles = [".hidden"]\n')


def test_a_table_is_cut_and_every_item_gets_its_piece(tmp_path):
    terms, inputs = prepared(tmp_path, 'files = ["rows.csv", "model.bin"]\nsplit = "rows:10"\n')

    assert terms.items == 3
    assert set(inputs.files_of(2, 1)) == {"model.bin", "rows-00002.csv"}
    piece = TaskStore(tmp_path / "tasks").input(inputs.files["rows-00002.csv"]).read_text()
    assert len(piece.splitlines()) == 1 + 5


@pytest.mark.parametrize("text", ["split = 0", "split = []", 'split = "rows:10"\nfiles = ["empty.csv"]'])
def test_a_task_may_have_no_items(tmp_path, text):
    (tmp_path / "empty.csv").write_text("age,ill\n")

    assert prepared(tmp_path, text)[0].items == 0


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("split = -1", "gives -1 items"),
        ('split = "files"', "none are listed"),
        ('split = "halves"', "`split` must be a number"),
        ('split = "rows:x"\nfiles = ["rows.csv"]', "needs a positive integer N"),
        ('split = 5\nfiles = ["none.csv"]', "cannot read"),
        ('data = ["rows.csv"]', "is not a dataset name"),
        ("splt = 5", "splt"),
        ("split = [0.1, nan]", "split.*nan cannot be passed to a program"),
        ("split = 1\nconfig = { limits = [-inf, 0] }", 'config.*write "-inf"'),
    ],
)
def test_what_a_task_file_lacks_is_said(tmp_path, text, said):
    with pytest.raises(TaskFileError, match=said):
        prepared(tmp_path, text)


def test_dates_in_items_and_config_become_strings(tmp_path):
    _, inputs = prepared(tmp_path, "split = [2024-02-29, 2024-03-01T09:00:00Z]\nconfig = { start = 2020-01-02 }\n")

    assert list(inputs.items) == ["2024-02-29", "2024-03-01T09:00:00Z"]
    assert inputs.config == {"start": "2020-01-02"}


def test_times_and_sizes():
    assert [duration_ms(text) for text in ("90 s", "30min", "1.5 h")] == [90_000, 1_800_000, 5_400_000]
    assert [size_mb(text) for text in ("500 MB", "16GB", "2 TB")] == [500, 16_000, 2_000_000]
    assert (format_duration(5_400_000), format_mb(16_000)) == ("1.5 h", "16 GB")
    assert [duration_ms(exact_duration(time_ms)) for time_ms in (90_000_000, 1_500)] == [90_000_000, 1_500]
    for text in ("", "5", "5 weeks", "-5 h", "GB"):
        with pytest.raises(AmountError):
            duration_ms(text)


def test_pieces_of_a_table_keep_text_that_looks_like_a_formula(tmp_path):
    (tmp_path / "posts.csv").write_text("who,n\n@user,1\n")

    _, inputs = prepared(tmp_path, 'files = ["posts.csv"]\nsplit = "rows:10"\n')

    piece = TaskStore(tmp_path / "tasks").input(inputs.files["posts-00000.csv"]).read_text()
    assert piece.splitlines()[1].replace('"', "") == "@user,1"


def digest_in_task(root, source):
    (root / "windows.py").write_text(source, "utf-8-sig", newline="")
    (root / "task.toml").write_text('program = "windows.py"\nsplit = 1\n')
    return prepare(root, root / "task.toml", read_task_file(root / "task.toml"), {}).program.hex()


@pytest.mark.parametrize("ending", ["\r\n", "\r", "\n"])
async def test_a_program_has_the_same_digest_in_a_task_and_when_it_is_allowed(tmp_path, ending):
    digest = digest_in_task(tmp_path, PROGRAM.replace("\n", ending))

    allowed = await Member(tmp_path).programs.allow(tmp_path / "windows.py")

    assert allowed.digest == digest


def test_an_item_that_runners_would_reject_is_reported_before_the_task_starts(tmp_path, monkeypatch):
    monkeypatch.setattr("node.base.jsonreader.SPARSE_BYTES_MAX", 1 << 16)
    with pytest.raises(TaskFileError, match="put large values into `files`"):
        prepared(tmp_path, f'split = ["{"a" * (1 << 17)}"]\n')


def test_a_crlf_program_that_an_earlier_release_allowed_stays_allowed_until_it_is_forbidden(tmp_path):
    programs, released = Programs(Folder(tmp_path)), Program(kind="program", source=PROGRAM.replace("\n", "\r\n"))
    programs.allow(released)
    digest = digest_in_task(tmp_path, released.source)
    assert programs.is_digest_allowed(digest)
    assert programs.is_digest_allowed(released.digest)
    programs.allow(Program(kind="program", source=PROGRAM))

    programs.forbid(digest)

    assert programs.allowed() == []


def write_days(root):
    for name in ("days/b.csv", "days/a.csv", "days/old/c.csv", "days/notes[1].txt", "days/.hidden", "days/.git/d.csv"):
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(name)


@pytest.mark.parametrize(
    ("files", "names"),
    [
        ('["days"]', ["a.csv", "b.csv", "notes[1].txt", "c.csv"]),
        ('["days/*.csv"]', ["a.csv", "b.csv"]),
        ('["days/b.csv", "days/**/*.csv"]', ["b.csv", "a.csv", "c.csv"]),
        ('["days/notes[1].txt"]', ["notes[1].txt"]),
    ],
)
def test_files_may_be_folders_and_patterns(tmp_path, files, names):
    write_days(tmp_path)

    _, inputs = prepared(tmp_path, f"split = 1\nfiles = {files}\n")

    assert list(inputs.files) == names
    assert [file.name for file in shared_files(tmp_path / "task.toml", read_task_file(tmp_path / "task.toml"))] == names


@pytest.mark.parametrize(
    ("extra", "files", "said"),
    [
        ("days/e.csv", "days/*.tsv", "matches no file"),
        ("days/old/a.csv", "days", "same name, a.csv"),
        ("days/old/node.toml", "days", "includes the member's folder days/old"),
    ],
)
def test_a_folder_or_pattern_that_cannot_be_meant_is_refused(tmp_path, extra, files, said):
    write_days(tmp_path)
    (tmp_path / extra).touch()

    with pytest.raises(TaskFileError, match=said):
        prepared(tmp_path, f'split = 1\nfiles = ["{files}"]\n')


@pytest.mark.parametrize(
    ("source", "lines"),
    [
        ("import numpy\nrng = numpy.random.default_rng(42)", [2]),
        ("class Model:\n    rng = Random(1)\ndef draw(rng=RandomState(0)): ...", [2, 3]),
        ("def run(item, data, config):\n    return default_rng().random()", []),
        ("if __name__ == '__main__':\n    rng = default_rng(1)", []),
        ("class Generator: ...\nnetwork = Generator()", []),
        ("def run(:", []),
    ],
)
def test_a_generator_that_is_created_at_import_gets_a_warning(source, lines):
    assert [int(warning.split()[1]) for warning in generator_warnings(source)] == lines
