"""The types of table files, by file name extension in lower case."""

from collections.abc import Mapping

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
STATISTICAL_KINDS: Mapping[str, str] = {"sav": "SPSS", "dta": "Stata", "sas7bdat": "SAS", "xpt": "SAS transport"}
"""The kinds that statistical packages write, with the names of their formats. Lepton only reads them."""


def writable_suffix(suffix: str) -> str:
    """The extension for a part of a table with this extension."""
    return ".csv" if TABLE_KINDS.get(suffix.lower()) in STATISTICAL_KINDS else suffix
