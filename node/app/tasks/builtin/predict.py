"""Batch prediction: a model's answers for the rows of a table, written beside them.

    program = "predict"
    files = ["model.safetensors", "rows.csv"]

The result is a table with the same rows and further columns.
"""

from pathlib import Path
from typing import Any

from node.app.tasks.builtin.inputs import InputError, file_in, table_in
from node.learning.evaluation import predict


def run(item: Any, data: str | None, config: dict[str, Any]) -> dict[str, Any]:
    """Write the table, and say what was noted when the rows were read."""
    if data is not None:
        raise InputError("Predictions tell of single rows: name a table of yours in `files`, and no `data`.")
    model, table = file_in(config, ".safetensors").read_bytes(), table_in(data, config)
    notes: list[str] = []
    found = predict.predict(model, table, notes.append)
    out = Path(config["out"], f"{table.stem}-predicted{table.suffix}")
    notes += predict.write_beside(predict.columns_of(found, model), table, out, ())
    return {"rows": len(found), "file": out.name, "columns": predict.meanings_of(model), "notes": notes}
