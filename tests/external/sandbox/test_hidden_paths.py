"""A member's private paths stay hidden when they lie below a mount of the sandbox. Needs bubblewrap."""

import json
import site
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

from node.app.folder.program_files import hidden_paths
from node.app.folder.settings import Folder, Settings, write_settings
from node.app.tasks.allowlist import local_learner
from node.app.tasks.engines import engine_of
from node.base.ml.ports import LearnerError
from node.base.sandbox.sandbox import SandboxError, confine
from node.base.work import Resources, WorkProgram, WorkRange
from node.edge.compute.local import LocalEngine
from node.learning.worker.one_shot import try_program
from tests.external.sandbox.test_isolation import data, recipe  # noqa: F401
from tests.tools.environments import create_environment

EXISTS = WorkProgram("test", "import os\ndef run(item, data, config): return os.path.exists(item)")
NEEDS = Resources(1, 200 << 20)


def write(path, text="secret"):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text + "\n")
    return path


def member_in(root, **options):
    settings = Settings.model_validate({"org": "ada", "listen": "127.0.0.1:1", **options})
    write(root / "keys/node.key")
    write(root / "data/rows.csv")
    write_settings(root, settings)
    return settings


def readable(places, root, settings, *, given=None, libraries=()):
    """The lines of all files that a sandboxed process can read in these places."""
    command = ["find", "-L", *map(str, places), "-type", "f", "-exec", "cat", "{}", "+"]
    hidden = hidden_paths(Folder(root), settings)
    sandboxed = confine(command, given, {}, libraries=list(map(str, libraries)), hidden=hidden)
    return set(subprocess.run(sandboxed.command, capture_output=True, text=True, check=False).stdout.splitlines())


async def values_of(engine, work):
    results = []
    try:
        await engine.run(work, results.append)
    finally:
        await engine.close()
    return [result.value for result in sorted(results, key=lambda result: result.index)]


@pytest.fixture
def environment(tmp_path):
    return write(tmp_path / "real/env/package.py", "library").parent


def test_member_folder_is_hidden_under_every_name_of_a_mount(tmp_path, environment):
    settings = member_in(environment / "ada")
    (tmp_path / "alias").symlink_to(environment.parent)
    (tmp_path / "link").symlink_to(environment)
    names = [environment, tmp_path / "alias/env", tmp_path / "link"]

    for name in names:
        assert readable([name], tmp_path / "link/ada", settings, libraries=names) == {"library"}


def test_secrets_and_stores_outside_the_member_folder_are_hidden(tmp_path, environment):
    root = tmp_path / "ada"
    settings = member_in(
        root,
        passphrase_file=str(write(environment / "passphrase")),
        notifications={"urls_file": str(write(environment / "urls"))},
        compute={"key_file": str(write(environment / "dask.key"))},
    )
    (root / "keys/data.key").symlink_to(write(environment / "data.key"))
    (root / "models").symlink_to(write(environment / "models/model").parent)
    for number, scheme in enumerate(("", "file://"), 1):
        store = write(environment / f"store-{number}/chunk").parent
        write(root / f"vault/sets/rows/{number:06}.json", json.dumps({"place": f"{scheme}{store}"}))
    write(root / "vault/sets/rows/000003.json", "damaged")

    assert readable([environment], root, settings, libraries=[environment]) == {"library"}


def test_environment_and_data_inside_a_hidden_folder_stay_readable(environment):
    root = environment / "ada"
    inner = write(root / "env/package.py", "inner library").parent
    given = write(root / "images/one", "given").parent
    settings = member_in(root, passphrase_file=str(write(inner / "passphrase")))

    lines = readable([environment, "/data"], root, settings, given=given, libraries=[environment, inner])

    assert lines == {"library", "inner library", "given"}


def test_data_folder_hides_the_member_folder_below_it(environment):
    settings = member_in(environment / "ada")

    assert readable(["/data"], environment / "ada", settings, given=environment) == {"library"}


def test_cover_is_read_only(environment):
    root = write(environment / "ada/node.toml").parent
    sandboxed = confine(["touch", str(root / "file")], None, {}, libraries=[str(environment)], hidden=[root])

    assert "Read-only" in subprocess.run(sandboxed.command, capture_output=True, text=True, check=False).stderr


def test_environment_that_is_the_member_folder_is_refused(environment):
    settings = member_in(environment)

    with pytest.raises(SandboxError, match="in a folder of its own"):
        readable([environment], environment, settings, libraries=[environment])


async def test_task_sees_no_member_folder_in_leptons_environment(environment, monkeypatch):
    settings = member_in(environment / "net/ada")
    member_in(environment / "net/bob")
    monkeypatch.setattr("site.getsitepackages", lambda own=sys.prefix: [own])
    monkeypatch.setattr(sys, "prefix", str(environment))
    paths = [str(environment / name) for name in ("package.py", "net/ada/data", "net/bob/keys")]

    values = await values_of(engine_of(settings, environment / "net/ada"), WorkRange(EXISTS, paths, needs=NEEDS))

    assert values == [True, False, False]


@pytest.mark.parametrize("is_foreign", [False, True])
async def test_builtin_program_is_sandboxed_for_another_member(tmp_path, is_foreign):
    work = WorkRange(EXISTS, [str(write(tmp_path / "node.key"))], needs=NEEDS, is_foreign=is_foreign)

    assert await values_of(LocalEngine(needs_sandbox=lambda _program: False), work) == [not is_foreign]


def test_sandbox_shows_user_packages_but_nothing_beside_them(tmp_path, monkeypatch):
    packages = Path(sysconfig.get_path("purelib", "posix_user", {"userbase": str(tmp_path)}))
    secret = write(tmp_path / "share/secret")
    write(packages / "installed.py", f"import os; print(os.path.exists({str(secret)!r}))")
    monkeypatch.setattr(site, "ENABLE_USER_SITE", True)
    monkeypatch.setattr(site, "USER_BASE", str(tmp_path))
    monkeypatch.setattr(site, "USER_SITE", str(packages))
    # A virtual environment ignores the user's packages.
    python = f"{sys.base_prefix}/bin/python{sysconfig.get_python_version()}"

    sandboxed = confine([python, "-c", "import installed"], None, {})

    assert subprocess.run(sandboxed.command, capture_output=True, env={}, check=True).stdout == b"False\n"


def test_training_sees_no_member_folder_in_a_named_environment(tmp_path, data):  # noqa: F811
    environment = create_environment(tmp_path / "own")
    member_in(environment / "ada")
    learner = local_learner(environment / "ada", environment=environment)
    attempt = recipe(f"open({str(environment / 'pyvenv.cfg')!r}); open({str(environment / 'ada/keys/node.key')!r})")

    with pytest.raises(LearnerError, match=r"FileNotFoundError.*node\.key"):
        try_program(learner, attempt, data, 1, lambda _round: None)
