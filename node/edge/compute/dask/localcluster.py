"""Secure defaults for Dask's `LocalCluster`, on which any local user could otherwise run code as the daemon's user.

Dask also loads this module into the scheduler and the workers as a preload script.
"""

from collections.abc import Mapping
from typing import Any


def secured(arguments: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """The cluster's arguments and Dask's configuration: mutual TLS and no HTTP, unless the operator asks otherwise."""
    options, config = dict(arguments), dict[str, Any]()
    scheme, has_scheme, _ = str(options.get("host", "")).partition("://")
    if str(options.get("protocol") or (scheme if has_scheme else "tls")).startswith("tls"):
        options.setdefault("security", True)
    for role, address in (("scheduler", "dashboard_address"), ("worker", "worker_dashboard_address")):
        if not options.get(address):
            # Dask has no option to omit the HTTP server. It starts without routes, and `dask_setup` closes it.
            config |= {f"distributed.{role}.http.routes": [], f"distributed.{role}.preload": [__name__]}
    if not options.get("dashboard_address"):
        options["dashboard_address"] = "127.0.0.1:0"
        options["scheduler_kwargs"] = {"dashboard": False, **options.get("scheduler_kwargs", {})}
    return options, config


def dask_setup(server: Any) -> None:
    """Close the HTTP port of a scheduler or worker; called by Dask."""
    server.http_server.stop()
