"""The built-in task programs.

Each is an ordinary program (see `docs/tasks.md`), except that it may import Lepton and runs without a sandbox. Lenders
run them without approval, but a data owner has to approve most of them.
"""

from pathlib import Path
from typing import Final

from node.base.catalog import Catalog
from node.base.work import WorkProgram

TASK_PROGRAMS: Final = Catalog(
    Path(__file__).parent,
    # After an edit, append the new digest and keep the others.
    {
        "search": [
            "f8140ab19b24fbe76d836a3e2e72fc9efeed77680bb1385fda944d26b780a84c",
            "e61a127b455c001cdbdb2fd1abf7f36b9e817e4d94b77a718132a9baef7c758d",
        ],
        "validate": [
            "798089e03f3cf79f11f3af886e846a71cf608280a59d7518be80a2a402cabe5e",
            "5f32732f6d01a6dc25429def60103e38999a6320dd9ab9b592bcc6c12bf71188",
        ],
        "predict": [
            "1abf7c2263adc5555627faa3d1f609af141373dc5552b8498b17aaee00e5be66",
            "17ac1af501c04d4d7997df5d603df8a1b08cf538592c2e771fb16cde5826c08c",
        ],
        "statistics": [
            "d2c1f68040b910f630bd496053a95ff26b0f1ca26425224ecce6c122f3e07b74",
            "b7bbcd67b2d75c034524b56b4b794e3a097722d34123f420dbbe54c30061a90c",
        ],
        "check": [
            "a8044b9de7ebf2b8f7e8ac9b60836e73d2f2edff42dde014094ac5570af2dbb0",
            "feb20de4a64bf796ca499e59dc3874060c5f56a4418fbe13aae711a302a0bc6a",
        ],
    },
)
KINDS: Final = tuple(TASK_PROGRAMS.digests)
UNAPPROVED_ON_DATA: Final = frozenset({"statistics", "predict"})
"""Built-in programs that a data owner need not approve: `statistics` takes no input that could select rows, and
`predict` refuses datasets. The others take a schema or recipe from the task's owner, who can aim it at a single row."""


def shipped() -> dict[str, WorkProgram]:
    """By name."""
    return {name: WorkProgram(name, source) for name, source in TASK_PROGRAMS.sources.items()}


def is_shipped(program: WorkProgram) -> bool:
    """Whether the program is a version of one of them."""
    return TASK_PROGRAMS.name_of(program.digest) is not None


def program_to_run(program: WorkProgram) -> WorkProgram:
    """The program itself; for a built-in program, the current version."""
    name = TASK_PROGRAMS.name_of(program.digest)
    return program if name is None else shipped()[name]
