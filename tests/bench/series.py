"""The public logs of `scripts/bench drafts`: how each is drafted, divided among members, and scored."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import csv, parquet
from sklearn.metrics import r2_score

from node.app.authoring.drafts.series import SeriesOptions
from node.learning.evaluation.predict import predict
from node.learning.spec.spans import length_of

MEMBERS = ("north", "east", "south", "west")
STATIONS = ("Austin", "Quincy_Wells", "Belmont", "Archer_35th", "Oak_Park", "Western", "Clark_Lake", "Clinton")


def _with_remaining_life(table: pa.Table) -> pa.Table:
    units, cycles = table["unit_number"].to_numpy(), table["time_cycles"].to_numpy()
    return table.append_column("RUL", pa.array(np.bincount(units)[units] - cycles))


def _by_station(table: pa.Table) -> pa.Table:
    parts = ({"station": [name] * table.num_rows, "date": table["date"], "riders": table[name]} for name in STATIONS)
    return pa.concat_tables(map(pa.table, parts))


def _readings(table: pa.Table) -> pa.Table:
    return table.drop_columns(["year", "month", "day", "hour"])


@dataclass(frozen=True, slots=True)
class Log:
    """A problem on a public log."""

    label: str
    options: SeriesOptions
    test_from: str = ""
    """When a forecast's test period begins. Otherwise, every fifth group is tested."""
    prepare: Callable[[pa.Table], pa.Table] = lambda table: table


LOGS = {
    "engines": Log("RUL", SeriesOptions("unit_number", "time_cycles"), prepare=_with_remaining_life),
    "pedestrians": Log("count", SeriesOptions("sensor", "timestamp", "24h"), "2016-09-01T00:00+10:00"),
    "riders": Log("riders", SeriesOptions("station", "date", "7d"), "2014-01-01T00:00Z", _by_station),
    "weather": Log("temp", SeriesOptions("origin", "time_hour", "6h"), "2013-11-01T00:00Z", _readings),
}


class DividedLog:
    """A log whose groups are dealt to the members in turn, without its test rows."""

    def __init__(self, root: Path, log: Log, file: Path) -> None:
        table = log.prepare(parquet.read_table(file) if file.suffix == ".parquet" else csv.read_csv(file))
        table = table.filter(table[log.label].is_valid())
        times = table[log.options.time]
        self._log = log
        self._labels = table[log.label].to_numpy()
        self._groups = pc.dictionary_encode(table[log.options.group].combine_chunks()).indices.to_numpy()
        if log.test_from:
            self._times = times.cast(pa.timestamp("s", "UTC")).cast(pa.int64()).to_numpy()
            self._is_test = self._times >= datetime.fromisoformat(log.test_from).timestamp()
        else:
            self._times = times.to_numpy()
            self._is_test = self._groups % 5 == 4
        self._path = root / "log.parquet"
        parquet.write_table(table, self._path)
        self.members = {org: root / f"{org}.parquet" for org in MEMBERS[: self._groups.max() + 1]}
        for number, path in enumerate(self.members.values()):
            parquet.write_table(table.filter(~self._is_test & (self._groups % len(MEMBERS) == number)), path)

    def score(self, model: bytes) -> float:
        """A model's R² on the test rows. It reads the whole log, which has their history."""
        return self._r_squared(np.array(predict(model, self._path)))

    def naive_score(self) -> float:
        """The R² of the mean life minus the age, or of the value a horizon, day or week ago, whichever is best."""
        if self._log.options.horizon is None:
            life = self._times[~self._is_test & (self._labels == 0)].mean()
            return self._r_squared(np.maximum(life - self._times, 0))
        horizon = length_of(self._log.options.horizon)
        values = dict(zip(zip(self._groups, self._times, strict=True), self._labels, strict=True))
        mean = self._labels[~self._is_test].mean()
        scores = []
        for lag in {max(horizon, length_of(season)) for season in ("1s", "1d", "7d")}:
            earlier = zip(self._groups, self._times - int(lag), strict=True)
            scores.append(self._r_squared(np.array([values.get(key, mean) for key in earlier])))
        return max(scores)

    def _r_squared(self, predictions: np.ndarray) -> float:
        return float(r2_score(self._labels[self._is_test], predictions[self._is_test]))
