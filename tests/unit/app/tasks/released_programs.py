"""The digests of the built-in programs in release 88e1904. Release ca06ee8 had none."""

from node.base.work import WorkProgram
from node.learning.spec.models import Program

RELEASED_TASKS = {
    "search": "f8140ab19b24fbe76d836a3e2e72fc9efeed77680bb1385fda944d26b780a84c",
    "validate": "798089e03f3cf79f11f3af886e846a71cf608280a59d7518be80a2a402cabe5e",
    "predict": "1abf7c2263adc5555627faa3d1f609af141373dc5552b8498b17aaee00e5be66",
    "statistics": "d2c1f68040b910f630bd496053a95ff26b0f1ca26425224ecce6c122f3e07b74",
    "check": "a8044b9de7ebf2b8f7e8ac9b60836e73d2f2edff42dde014094ac5570af2dbb0",
}
RELEASED_TRAINING = {
    "adapters": "79461ed96a2828b52a876ef3b8b4d24f9cafb385de7f5c0929e94655fc3521a6",
    "digits": "3b69add93679f97f50ea9f45b787b0310bc427481c79e0440cb43be8e3d87f2f",
    "perceptron": "7459f775d58796a4119b4c4175964f999a0e0e219ecacf92c7a931ff811be828",
    "resnet": "08e29a88bf61b86c3df1c7c656f6b914008f2fd977422ff42f675fe318136f29",
}
OUTDATED_SOURCE = "import node.a_module_that_was_moved"


def released_task(name: str) -> WorkProgram:
    """A program with the released digest, and a source that no longer runs."""

    class Released(WorkProgram):
        @property
        def digest(self) -> str:
            return RELEASED_TASKS[name]

    return Released(name, OUTDATED_SOURCE)


def released_training(name: str) -> Program:
    """A program with the released digest, and a source that no longer runs."""

    class Released(Program):
        @property
        def digest(self) -> str:
            return RELEASED_TRAINING[name]

    return Released(kind="program", source=OUTDATED_SOURCE)
