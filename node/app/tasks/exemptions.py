"""Names the output files of a task that verification doesn't compare."""

from collections.abc import Sequence

from pydantic import JsonValue

from node.engine.tasks.documents import UNVERIFIED_FILES


def with_exemptions(config: dict[str, JsonValue], program: str, declared: Sequence[str]) -> dict[str, JsonValue]:
    """The `config` of the inputs document, with the task file's patterns and those of a built-in program."""
    patterns: list[JsonValue] = [*declared]
    if program in ("train", "predict"):
        # The last bits of weights and predictions differ between machines.
        patterns.append("*")
    if program == "check" and "conversions" in config:
        # These formats depend on the version of the library that writes them.
        patterns += ["*.parquet", "*.xlsx"]
    return {**config, UNVERIFIED_FILES: patterns} if patterns else config
