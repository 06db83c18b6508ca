"""Runs items on a Dask cluster: either an existing one, or one that is started and shut down on demand.

`engine` is the daemon's side. It starts a client process (`process`), which holds none of Lepton's keys and manages the
cluster (`cluster`, `batch`, `clouds`, `orphans`). On the workers, `launcher` runs items with the local engine and its
sandbox.
"""
