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
            "78cd03b939b98a0c249f065815f8515ae68e45e19e3517a34011c6d3bec4b22d",
        ],
        "validate": [
            "798089e03f3cf79f11f3af886e846a71cf608280a59d7518be80a2a402cabe5e",
            "dbaca5368bf380189ae2c403bc263b04b0df938afd0d63cff2c480e35896c511",
        ],
        "predict": [
            "1abf7c2263adc5555627faa3d1f609af141373dc5552b8498b17aaee00e5be66",
            "719a411e670e8e7317e70bd6d754078def0d571904bedeea3dabcdd7366e0ec9",
        ],
        "statistics": [
            "d2c1f68040b910f630bd496053a95ff26b0f1ca26425224ecce6c122f3e07b74",
            "ad53ca2de0754f38950e3e1afb5db2dc51b2a4cc4e37d0a8fab6141d8ad19626",
        ],
        "check": [
            "a8044b9de7ebf2b8f7e8ac9b60836e73d2f2edff42dde014094ac5570af2dbb0",
            "4a4c23157718b074e05d2b149b50e874232a120b455790cbecb30c8fdc2d0b6c",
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
