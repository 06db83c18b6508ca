"""The types of table files, by file name extension in lower case."""

import json
from collections.abc import Mapping
from pathlib import PurePath

TABLE_KINDS: Mapping[str, str] = {
    ".csv": "csv",
    ".tsv": "csv",
    ".tab": "csv",
    ".txt": "csv",
    ".parquet": "parquet",
    ".jsonl": "jsonl",
    ".ndjson": "jsonl",
    ".xlsx": "xlsx",
    ".xlsm": "xlsx",
    ".sav": "sav",
    ".zsav": "sav",
    ".dta": "dta",
    ".sas7bdat": "sas7bdat",
    ".xpt": "xpt",
}
"""`csv` covers delimited text with any separator."""
GZIP_SUFFIX = ".gz"
"""It may follow the extension of delimited text."""
STATISTICAL_KINDS: Mapping[str, str] = {"sav": "SPSS", "dta": "Stata", "sas7bdat": "SAS", "xpt": "SAS transport"}
"""The kinds that statistical packages write, with the names of their formats. Lepton only reads them."""


def writable_suffix(suffix: str) -> str:
    """The extension for a part of a table with this extension."""
    return ".csv" if TABLE_KINDS.get(suffix.lower()) in STATISTICAL_KINDS else suffix


def table_suffix(name: str) -> str:
    """The extension of a file name as it is spelled, with both parts of one such as `.csv.gz`."""
    path = PurePath(name)
    inner = PurePath(path.stem).suffix
    if path.suffix.lower() == GZIP_SUFFIX and TABLE_KINDS.get(inner.lower()) == "csv":
        return inner + path.suffix
    return path.suffix


def table_stem(name: str) -> str:
    """A file name without its `table_suffix`."""
    return PurePath(name).name.removesuffix(table_suffix(name))


def plain_suffix(name: str) -> str:
    """The extension of a file name without compression: `.csv` for `rows.csv.gz`."""
    return PurePath(table_suffix(name)).stem if is_compressed(name) else table_suffix(name)


def is_compressed(name: str) -> bool:
    """Whether a file is named as a compressed text table."""
    return table_suffix(name) != PurePath(name).suffix


def table_kind(name: str) -> str | None:
    """The kind of table that a file's name stands for, if any."""
    return TABLE_KINDS.get(plain_suffix(name).lower())


def why_unreadable(name: str) -> str | None:
    """The advice for one of R's own file formats, or None for another file."""
    suffix = PurePath(name).suffix.lower()
    if suffix == ".rds":
        command = f'write.csv(readRDS({json.dumps(name, ensure_ascii=False)}), "table.csv", row.names = FALSE)'
    elif suffix in (".rda", ".rdata"):
        command = f'write.csv(get(load({json.dumps(name, ensure_ascii=False)})[1]), "table.csv", row.names = FALSE)'
    else:
        return None
    return f"{PurePath(name).name} is in R's own format, which Lepton doesn't read. Export it in R: {command}"
