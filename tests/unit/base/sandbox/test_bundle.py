"""Folders of modules: packing, validation of what peers send, importing, and declared requirements."""

import pickle
import re
import sys

import pytest

from node.base.sandbox.bundle import FILES_MAX, SOURCE_BYTES_MAX, BundleError, files_in, pack, read_program
from node.base.sandbox.extra_files import ExtraFileError, ExtraFiles, digest_of
from node.base.sandbox.requirements import RequirementError, require_installed
from node.base.sandbox.source import TOP_LEVEL, program_modules, run_source, why_it_failed

FILES = {
    "program.py": "from layers.sizes import Sizes, fail\n\ndef run():\n    fail()\n",
    "layers/sizes.py": (
        "from __future__ import annotations\nfrom dataclasses import dataclass\n"
        "@dataclass\nclass Sizes:\n    hidden: int = 16\ndef fail():\n    1 / 0\n"
    ),
}


def write(folder, files, newline="\n", encoding="utf-8"):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, encoding, newline=newline)
    return folder


def test_a_folders_source_ignores_line_endings_caches_and_hidden_files(tmp_path):
    noise = {".env": "TOKEN=1", "__pycache__/program.cpython-311.pyc": "x"}
    windows = write(tmp_path / "windows", FILES | noise, "\r\n", "utf-8-sig")

    assert read_program(windows) == read_program(write(tmp_path / "unix", FILES))
    assert files_in(read_program(windows)) == FILES


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"model.py": ""}, "no entry module"),
        (FILES | {"fast.so": ""}, "only source and text files"),
        (FILES | {"random.py": ""}, "Rename random.py"),
        (FILES | {"notes.md": "==> other.py <==\n"}, "reserved for file headers"),
    ],
)
def test_an_invalid_folder_is_rejected(tmp_path, files, message):
    with pytest.raises(BundleError, match=message):
        read_program(write(tmp_path, files))


def test_a_shared_file_cannot_become_a_module_under_a_second_name(tmp_path):
    own = write(tmp_path / "own", {"model/modeling.py": "print(1)"})
    digest = digest_of(own / "model/modeling.py")
    store = write(tmp_path / "store", {f"job/{digest}": "print(1)"})
    names = {"model/weights.bin": digest, "model/modeling.py": digest}

    with pytest.raises(ExtraFileError, match=r"needs the file model/modeling\.py"):
        ExtraFiles(store=store).find_all(names)
    paths = ExtraFiles([own], store).find_all(names)
    assert list(paths.values()) == [
        store / "job" / digest,
        own / "model/modeling.py",
    ]


def test_a_link_in_a_programs_folder_is_not_published(tmp_path):
    (write(tmp_path / "program", FILES) / "notes.txt").symlink_to(write(tmp_path, {"secret": "x"}) / "secret")

    with pytest.raises(BundleError, match="symbolic link"):
        read_program(tmp_path / "program")


@pytest.mark.parametrize(
    ("rest", "message"),
    [
        pytest.param("==> ../escape.py <==\n", "has a file called", id="parent"),
        pytest.param("==> /absolute.py <==\n", "has a file called", id="absolute"),
        pytest.param("==> .hidden.py <==\n", "has a file called", id="hidden"),
        pytest.param("==> helper.pyc <==\n", "only source and text", id="bytecode"),
        pytest.param("==> json/__init__.py <==\n", "already has a module called json", id="standard library"),
        pytest.param("==> Program.py <==\n", "twice", id="case"),
        pytest.param("==> a <==\n==> a/b.py <==\n", "twice", id="file and folder"),
        pytest.param("# harmless\rprint(1)\n", "invisible character", id="carriage return"),
        pytest.param("x = '\u202e'\n", "invisible character", id="bidirectional"),
        pytest.param("\n# coding: utf-7\n", "declares the encoding", id="encoding"),
        pytest.param("#" * SOURCE_BYTES_MAX, "at most", id="size"),
        pytest.param("".join(f"==> m{n}.py <==\n" for n in range(FILES_MAX)), "at most", id="count"),
    ],
)
def test_a_peers_invalid_source_is_rejected(rest, message):
    with pytest.raises(BundleError, match=message):
        files_in("==> program.py <==\n" + rest)


def test_modules_are_importable_until_another_program_replaces_them():
    module = run_source(pack("program.py", FILES))

    assert pickle.loads(pickle.dumps(module.Sizes(3))) == module.Sizes(3)  # noqa: S301
    assert set(program_modules()) == {"program", "layers", "layers.sizes"}
    with pytest.raises(ZeroDivisionError) as raised:
        module.run()
    assert why_it_failed("run", raised.value) == (
        "The program failed in run, line 4: ZeroDivisionError: division by zero (layers/sizes.py, line 7)"
    )

    run_source("x = 1")
    assert "layers.sizes" not in sys.modules


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ("from .part import x", r"in program.py, line 1: ImportError: .* Import modules by their path"),
        ("open('weights.pt')", r"FileNotFoundError: .* does not run in your working directory"),
        ("open(__file__ + '.absent')", r"FileNotFoundError: .*absent'$"),
        ("import part", r"in program.py, line 1: SyntaxError: expected ':' \(part.py, line 2\)$"),
    ],
)
def test_a_failed_import_is_explained(entry, message):
    with pytest.raises((ImportError, OSError, SyntaxError)) as raised:
        run_source(pack("program.py", {"program.py": entry, "part.py": "\nif True\n    x = 7"}))

    assert re.search(message, why_it_failed(TOP_LEVEL, raised.value))


def test_a_package_can_use_relative_imports():
    assert run_source(pack("__init__.py", {"__init__.py": "from .part import x", "part.py": "x = 7"})).x == 7


def test_unmet_requirements_come_with_the_install_command():
    requirements = "numpy>=1  # fine\nnumpy>99\nabsent-package\nother; python_version < '3'\n"

    with pytest.raises(RequirementError, match=r"pip install 'numpy>99' absent-package -c \S+/constraints.txt$"):
        require_installed(pack("program.py", {"program.py": "", "requirements.txt": requirements}))
    with pytest.raises(RequirementError, match=r"absent-package \(not installed\)"):
        require_installed('# /// script\n# dependencies = [\n#   "absent-package",\n# ]\n# ///\n')


@pytest.mark.parametrize("line", ["-r other.txt", "package @ file:///package.whl", "two words"])
def test_urls_and_options_are_not_requirements(line):
    with pytest.raises(RequirementError, match="invalid requirement"):
        require_installed(pack("program.py", {"program.py": "", "requirements.txt": line}))
