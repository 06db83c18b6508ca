"""`lepton model download`, `export` and `features`."""

from pathlib import Path
from typing import Annotated

import typer

from node.api.models import XGBOOST_SUFFIX
from node.app.text.units import counted
from node.cli.basics import Accept, console, print_text
from node.cli.common import call_member
from node.cli.jobs.draft_options import EnvironmentOption, Missing, ReadAs, Real
from node.cli.models.options import AcceptedRanges, ModelFile, VersionArgument, model_command, model_source

_Out = Annotated[
    Path,
    typer.Option(
        "--out",
        "-o",
        help="The file to write: .onnx, .json for XGBoost, or .pt or .safetensors for a state dict. "
        "For a training script, also a new folder.",
    ),
]
_Data = Annotated[
    Path | None,
    typer.Option(
        "--data",
        help="A sample data file, from which the input shape is inferred. For programs that define `load_data`. "
        "For a training script, it replaces the data that you approved.",
    ),
]
_TrainedOnly = Annotated[
    bool, typer.Option("--trained-only", help="Leave frozen layers out of the state dict. Load it with strict=False.")
]
_Peft = Annotated[
    bool, typer.Option("--peft", help="Write a script's adapter to the folder --out, for PeftModel.from_pretrained.")
]
_AllFiles = Annotated[
    bool, typer.Option("--all-files", help="Add all that the script writes to its folder. That may include your rows.")
]


def download(
    context: typer.Context,
    version: VersionArgument,
    out: Annotated[Path, typer.Option("--out", "-o", help="The .safetensors file to write.")],
) -> None:
    """Save a copy of a job's model file, with its preprocessing.

    The other commands take it with --model, on any machine.

    Example: lepton model download 3f9a --out model.safetensors
    """
    call_member(context.obj, lambda member: member.models.download(version, out))
    print_text(f"Saved the model to {out}")


def export(
    context: typer.Context,
    out: _Out,
    model: ModelFile = None,
    version: VersionArgument = "",
    data: _Data = None,
    trained_only: _TrainedOnly = False,
    peft: _Peft = False,
    all_files: _AllFiles = False,
    environment: EnvironmentOption = "",
    accept: Accept = None,
) -> None:
    """Export a model to ONNX, as a PyTorch state dict or PEFT adapter, for XGBoost, or as its script saves it.

    A folder holds what a training script saves, with the job's result in it. For a model from Transformers, it has the
    configuration, labels and tokenizer too. The script runs in the sandbox, and skips its training.

    A .json file holds a tree model for XGBoost and SHAP. `lepton model features` converts raw rows to its input.

    A .pt, .pth or .safetensors file holds the complete state dict, which the program's model accepts in
    `load_state_dict`. It includes frozen layers, but not the preprocessing of a table's columns. With --trained-only
    or --peft, the export neither runs the job's code nor reads its base model.

    The ONNX model includes the preprocessing, and has one input per column, of shape (rows, 1). Numbers are doubles,
    categories are strings, and booleans are the doubles 1 and 0. A missing value is NaN or an empty string.

    As in `lepton model predict`, categories ignore case and extra spaces, and an invalid value is an error. The
    exported model does not check columns for a wrong unit.

    A program that defines `load_data` has a single input, `examples`, which takes the output of that function.

    Example: lepton model export --model model.safetensors --out model.onnx

    Example: lepton model export 3f9a --out model

    Example: lepton model export 3f9a --out model.pt

    Example: lepton model export 3f9a --peft --out adapter
    """
    call_member(
        context.obj,
        lambda member: member.models.export(
            model_source(model, version),
            out,
            data=data,
            trained_only=trained_only,
            peft=peft,
            all_files=all_files,
            environment=environment,
            accept=accept or (),
        ),
    )
    console.print(f"Exported the model to {out}", soft_wrap=True, markup=False)
    if out.suffix.lower() == XGBOOST_SUFFIX:
        command = f"{model_command('features', model, version)} --data FILE --out features.parquet"
        print_text(f"To convert raw rows to its input, run: {command}")


def features(
    context: typer.Context,
    data: Annotated[
        Path,
        typer.Option(help="A table with the model's input columns: a file, or a data set in your vault."),
    ],
    out: Annotated[Path, typer.Option("--out", "-o", help="The .parquet file to write.")],
    version: VersionArgument = "",
    model: ModelFile = None,
    accept: Accept = None,
    accept_range: AcceptedRanges = None,
    read_as: ReadAs = None,
    missing: Missing = None,
    real: Real = None,
    onnx: Annotated[
        bool, typer.Option("--onnx", help="Write the inputs of the ONNX export instead, for a model with history.")
    ] = False,
) -> None:
    """Convert raw rows to the input of a tree model's XGBoost export.

    Rows are read and checked as in `lepton model predict`, and keep their order. Load the result with
    `pandas.read_parquet`, and pass it to XGBoost or SHAP unchanged. A forecast of a number has extra columns: see
    docs/time-series.md#export-a-forecast. For any other model with history features, this writes the inputs of its
    ONNX export.

    Example: lepton model features 3f9a --data patients.csv --out features.parquet
    """
    source = model_source(model, version)
    table = call_member(
        context.obj,
        lambda member: member.models.features(
            source,
            data,
            out,
            accept=accept or (),
            accept_range=accept_range or (),
            read_as=read_as or (),
            missing=missing or (),
            real=real or (),
            onnx=onnx,
        ),
    )
    size = f"{counted(table.num_rows, 'row')} with {counted(table.num_columns, 'feature')}"
    console.print(f"Wrote {size} to {out}", soft_wrap=True, markup=False)
