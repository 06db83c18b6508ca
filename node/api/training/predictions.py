"""The result of `Models.predict`."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.datasets.local_data import record_nothing
from node.api.errors import InvalidArgument
from node.base.parquet_folders import is_table_path

if TYPE_CHECKING:
    import pyarrow

    from node.tables import TableSource


@dataclass(frozen=True, slots=True)
class Predictions:
    """A model's predictions for a file."""

    answers: list[Any]
    """One prediction per row: the probability of class 1, a probability for each class name, or a regression value.

    Outputs with more dimensions are NumPy arrays. Without a label, this is what the program returned for the example.
    """
    columns: dict[str, list[Any]]
    """The predictions as output columns. `LABEL_probability_CLASS` is the probability of one class.

    Empty if the predictions do not fit in a table, as with images.
    """
    meanings: dict[str, str] = field(default_factory=dict)
    """A description of each output column."""
    source: Path | None = None
    """The file or folder that was read."""
    is_opaque: bool = False
    """Whether the model's program read `source`, which then need not be a table, whatever its suffix."""
    data_set: "TableSource | None" = field(default=None, repr=False, compare=False)
    """The table in memory, if `source` is the name of a data set in the vault."""
    record_export: Callable[[Path], None] = field(default=record_nothing, repr=False, compare=False)
    """Records in the audit trail that a data set's predictions go to this file. `write` calls it."""
    steps: "pyarrow.Table | None" = field(default=None, repr=False)
    """With `future`, the group and time of each prediction."""
    encodings: tuple[str, ...] = field(default=(), repr=False, compare=False)
    """The hints about the input's encoding, which `write` applies too."""

    def write(
        self,
        data: Path | str,
        out: Path | str,
        *,
        read_as: Sequence[str] = (),
        keep: Sequence[str] = (),
        keep_format: bool = False,
    ) -> tuple[str, ...]:
        """Write the predictions to a .csv, .xlsx, .parquet, .npy or .npz file. Returns any warnings.

        If both `data` and `out` are tables, the predictions follow the columns of `data`, or of `steps`. `keep` names
        the only ones of those columns to write, such as an id.

        With `keep_format`, a CSV file has the separator, decimal mark, encoding and byte order mark of a CSV input, and
        its cells as they were written. For another input, it is UTF-8 with a byte order mark, which Excel needs.
        """
        from node.learning.evaluation.outputs import ARRAY_SUFFIXES, write_arrays
        from node.learning.evaluation.predict import write_columns, write_steps, write_with_predictions
        from node.tables import TableError

        keep = [keep] if isinstance(keep, str) else keep
        is_array_file = Path(out).suffix.lower() in ARRAY_SUFFIXES
        if keep and is_array_file:
            raise InvalidArgument("a NumPy file has only the predictions; to keep columns, write a .csv file")
        self.record_export(Path(out))
        if is_array_file:
            write_arrays(self.answers, Path(out))
            return ()
        if not self.columns:
            raise InvalidArgument("these predictions do not fit in a table; write them to a .npz, .npy or JSON file")
        source = self.source if self.source is not None and not Path(data).exists() else Path(data)
        if self.steps is not None:
            return write_steps(self.steps, self.columns, Path(out), keep)
        table = self.data_set if source == self.source else None
        if table is None and self.source is not None and not is_table_path(source):
            if keep:
                raise InvalidArgument(f"{source.name} is not a table, so it has no columns to keep")
            return write_columns(self.columns, Path(out))
        hints = (*self.encodings, *read_as)
        try:
            return write_with_predictions(
                self.columns, table or source, Path(out), hints, keep, keep_format=keep_format
            )
        except TableError:
            if keep or not self.is_opaque:
                raise
        note = f"wrote only the predictions: they cannot be added to {source.name} as columns of a table"
        return note, *write_columns(self.columns, Path(out))
