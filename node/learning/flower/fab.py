"""Lists the files that Flower would put into an app's bundle (FAB)."""

import warnings
from pathlib import Path

from node.base.config_files import parse_toml, read_config_text
from node.learning.flower.app import FlowerError


def bundled_files(app: Path) -> set[str]:
    """Their paths in the app's folder, after `.gitignore`, `fab-include`, `fab-exclude` and Flower's own exclusions.

    These are the filters of `flwr build`, without its checks of the app's metadata. Raises `FlowerError`, `OSError`.
    """
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        # Imported lazily: Flower is an extra.
        from flwr.cli.build import get_filtered_fab_paths
        from flwr.cli.utils import collect_files, filter_paths_for_publish

        config = parse_toml(read_config_text(app / "pyproject.toml"))
        try:
            return set(get_filtered_fab_paths(filter_paths_for_publish(collect_files(app)), config))
        except ValueError as error:
            raise FlowerError(f"Flower cannot bundle {app}: {error}") from error
