"""The `pooled_metrics` line of a drafted job file."""

from collections.abc import Sequence

from node.base.ml.metrics import C_INDEX
from node.base.ml.pooling import POOLED_METRICS_MAX
from node.base.toml_text import setting
from node.ledger.contracts.training import POOLING_SINCE


def pooled_lines(names: Sequence[str], protocol: int | None) -> list[str]:
    """The setting for these metrics, if any. It leaves room for the job's own.

    Release 0.5.0 rejects the key, so a draft omits it while members may have that release. If the network's `protocol`
    is unknown, `propose` explains it if the network turns out to be older.
    """
    if not names or (protocol is not None and protocol < POOLING_SINCE):
        return []
    listed = list(names)[: POOLED_METRICS_MAX - 1]
    return [setting("pooled_metrics", listed, "in a secure job, members see only the weighted means")]


def table_lines(label_kind: str, event: str | None, protocol: int | None) -> str:
    """The setting for a table with this kind of label."""
    names = ["auc", "accuracy", "log_loss"]
    if event is not None:
        names = [C_INDEX]
    elif label_kind == "numeric":
        names = ["r_squared", "mean_error"]
    return "".join(f"{line}\n" for line in pooled_lines(names, protocol))
