"""Writes a column in any format, and reads it with each user of the matcher.

A reader returns a number or a category for each row, None for a missing value, and `OTHER` for an unknown category.
"""

import json

import numpy as np
import onnxruntime
import openpyxl
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pyreadstat

from node.analytics.data.choices import Choices
from node.analytics.data.column_readers import UNDECLARED_CODE
from node.analytics.data.reading import read_columns
from node.analytics.spec.plan import parse_plan
from node.learning.backends import export_model
from node.learning.data.rows import MISSING
from node.learning.data.table import read_rows
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import prepare, write_preprocessing
from node.learning.spec.recipe import canonical_json
from node.learning.spec.statistics import Scaling
from node.tables import Conversions, Converter, file_source, open_rows, parse_read_as
from tests.tools.coded_rows import LOGISTIC

OTHER = "?unknown"
FORMATS = ("csv", "parquet", "jsonl", "xlsx", "sav", "dta", "xpt")


def write_column(folder, kind, cells):
    """A file with the Arrow array as its column x, beside a row number."""
    path, values = folder / f"rows.{kind}", cells.to_pylist()
    table = pa.table({"row": np.arange(len(cells)), "x": cells})
    if kind == "parquet":
        pq.write_table(table, path)
    elif kind == "csv":
        pl.from_arrow(table).write_csv(path)
    elif kind == "jsonl":
        path.write_text("".join(json.dumps(row) + "\n" for row in table.to_pylist()))
    elif kind == "xlsx":
        book = openpyxl.Workbook()
        for row in [("row", "x"), *enumerate(values)]:
            book.active.append(row)
        book.save(path)
    else:
        writer = {"sav": pyreadstat.write_sav, "dta": pyreadstat.write_dta, "xpt": pyreadstat.write_xport}[kind]
        writer(pl.from_arrow(table), path)
    return path


def _recipe(categories, missing):
    kind = {"kind": "categorical", "categories": categories, "open": True} if categories else {"kind": "numeric"}
    return JobSpec.parse(canonical_json({**LOGISTIC, "columns": [{"name": "x", "missing": missing, **kind}]})).recipe


def _numbers(values):
    return [None if np.isnan(value) else value for value in values.tolist()]


def job_file(path, categories, missing, hints=()):
    rows = read_rows(_recipe(categories, missing), path, labelled=False, read_as=hints)
    if not categories:
        return _numbers(rows.numeric["x"])
    names = dict(enumerate(categories)) | {MISSING: None}
    return [names.get(code, OTHER) for code in rows.codes["x"].tolist()]


def job_option(path, categories, missing, hints=()):
    return job_file(path, categories, (), [*hints, *(f"missing=x={code}" for code in missing)])


def study_file(path, categories, missing, hints=(), own=()):
    kind = {"kind": "categorical", "levels": categories} if categories else {"kind": "numeric"}
    plan = parse_plan({"columns": {"x": {"missing": list(map(str, missing)), **kind}}, "cohorts": {"all": {}}})
    choices = Choices(missing={"x": tuple(map(str, own))} if own else {})
    reader = read_columns(file_source(path), plan, choices, parse_read_as(hints))[1]["x"]
    if not categories:
        assert reader.first_text is None
        return _numbers(reader.values)
    names = dict(enumerate(categories)) | {UNDECLARED_CODE: OTHER}
    return [names.get(code) for code in reader.values.tolist()]


def study_option(path, categories, missing, hints=()):
    return study_file(path, categories, (), hints, missing)


def conversion(path, categories, missing):
    step = {"map": {name: name for name in categories}} if categories else {"type": "number"}
    rows = open_rows(file_source(path), columns=["x"], texts={"x": categories} if categories else {})
    converter = Converter(Conversions(column={"x": {"missing": missing, **step}}), rows.names, {})
    for batch in rows.reread(converter.matched):
        converter.observe(batch)
    values = []
    for converted in map(converter.convert, rows.batches):
        values += converted.cells["x"].to_pylist()
        for misfit in converted.refused:
            values[misfit.row - 1] = OTHER
    return values


READERS = (job_file, job_option, study_file, study_option, conversion)


def onnx(cells, categories, missing):
    """Run the export of a logistic model whose output identifies the category, or says that a number is missing."""
    recipe = _recipe(categories, missing)
    scaling = Scaling({}, {"x": tuple(categories)}) if categories else Scaling({"x": (0.0, 1.0)}, {})
    weights = [*np.arange(1, len(categories) + 1) / 8, -1] if categories else [0, -1]
    file = write_model(write_preprocessing(prepare(recipe, scaling)), np.array([0, *weights], "<f4").tobytes())
    inputs = np.array(cells, object if categories else np.float64).reshape(-1, 1)
    outputs = onnxruntime.InferenceSession(export_model(Feature.ONNX, file)).run(None, {"x": inputs})[0][:, 0]
    steps = np.rint(8 * np.log(outputs / (1 - outputs))).astype(int).tolist()
    return [
        None if step < 0 else [OTHER, *categories][step] if categories else cell
        for step, cell in zip(steps, cells, strict=True)
    ]
