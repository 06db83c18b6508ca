"""The example tables of `lepton practice data`."""

from pathlib import Path

import pyarrow as pa

from node.app.practice.plan import read_scenario
from node.learning.data.split import write_table
from node.learning.data.table import read_table

OWNER_COLUMNS = {
    "credit": "region",
    "drives": "manufacturer",
    "flights": "airline",
    "heart": "hospital",
    "traffic": "airline",
}
"""The scenarios whose data is a plain table, and the name of the column that says whose row it is."""


def write_example(name: str, out: Path) -> pa.Table:
    """Write all members' rows of a scenario in `OWNER_COLUMNS` to one file, and return them."""
    scenario = read_scenario(name)
    tables = {org: read_table(scenario.folder / file) for org, file in scenario.files.items()}
    owned = [table.add_column(0, OWNER_COLUMNS[name], pa.repeat(org, len(table))) for org, table in tables.items()]
    write_table(rows := pa.concat_tables(owned, promote_options="permissive"), out)
    return rows
