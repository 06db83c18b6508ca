"""Reads `--run-config` and `--node-config` in Flower's syntax."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from node.base.config_files import parse_toml, read_config_text
from node.base.file_limits import OversizedError
from node.learning.flower.app import PARTITION_KEYS, Config, FlowerError

_PAIR: Final = re.compile(r"""(\S+?)=('[^']*'|"[^"]*"|\S+)""")
_SOURCES: Final = {"data-path": "each member's --data", "files-path": "--file"}


def with_run_config(defaults: Config, options: Sequence[str]) -> Config:
    """The app's run config with overrides. As in Flower, they cannot add keys. Raises `FlowerError`."""
    overrides = _parse("--run-config", options)
    if unknown := [key for key in overrides if key not in defaults]:
        raise FlowerError(
            f"--run-config sets `{unknown[0]}`, but [tool.flwr.app.config] in the app's pyproject.toml has "
            + (f"only {', '.join(defaults)}" if defaults else "no keys")
        )
    return defaults | overrides


def read_node_config(options: Sequence[str]) -> Config:
    """The keys to add to every member's `context.node_config`. Raises `FlowerError`."""
    config = _parse("--node-config", options)
    for key, value in config.items():
        if key in _SOURCES:
            raise FlowerError(f"--node-config cannot set `{key}`, which comes from {_SOURCES[key]}; remove it")
        if key in PARTITION_KEYS and not (isinstance(value, int) and value >= 0) and value != f"{{{key}}}":
            raise FlowerError(f'--node-config must set `{key}` to an integer from 0 or to "{{{key}}}", not {value!r}')
    return config


def flatten(table: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """The values of nested tables, with dotted keys. Raises `ValueError`."""
    for key, value in table.items():
        if isinstance(value, dict):
            yield from flatten(value, f"{prefix}{key}.")
        elif isinstance(value, int | float | str):
            yield prefix + key, value
        else:
            raise ValueError(f"`{prefix}{key}` must be a number, a boolean or a string")


def _parse(option: str, values: Sequence[str]) -> Config:
    config: Config = {}
    for value in values:
        try:
            config.update(flatten(parse_toml(_as_toml(value))))
        except OSError as error:
            raise FlowerError(f"{option}: cannot read {value}: {error.strerror}") from error
        except OversizedError as error:
            raise FlowerError(f"{option} {error}") from error
        except ValueError as error:
            raise FlowerError(
                f"invalid {option} {value!r}: {error}. Give a .toml file, or pairs with quoted strings, such as "
                f"""{option} 'epochs=2 name="cnn"'"""
            ) from error
    return config


def _as_toml(value: str) -> str:
    if value.lower().endswith(".toml"):
        return read_config_text(Path(value).expanduser())
    if rest := _PAIR.sub("", value).split():
        raise ValueError(f"{rest[0]!r} is not of the form key=value")
    return "\n".join(f"{key} = {item}" for key, item in _PAIR.findall(value))
