"""Batch prediction: applies a model to every row of a table.

    program = "predict"
    files = ["model.safetensors", "rows.csv"]

The result is a copy of the table with the predictions as extra columns.
"""

from pathlib import Path
from typing import Any

from node.app.tasks.builtin.inputs import InputError, file_in, table_in
from node.learning.evaluation import predict


def run(item: Any, data: str | None, config: dict[str, Any]) -> dict[str, Any]:
    """Write the table of predictions, and return a summary with any warnings about the input."""
    if data is not None:
        raise InputError("Predictions would reveal individual rows: remove `data`, and list your own table in `files`.")
    model, table = file_in(config, ".safetensors").read_bytes(), table_in(data, config)
    notes: list[str] = []
    predictions = predict.predict(model, table, notes.append)
    out = Path(config["out"], f"{table.stem}-predicted{table.suffix}")
    notes += predict.write_with_predictions(predict.columns_of(predictions, model), table, out, ())
    return {"rows": len(predictions), "file": out.name, "columns": predict.column_descriptions(model), "notes": notes}
