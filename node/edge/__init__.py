"""I/O adapters: the packages that use disks, sockets and processes on behalf of the cores.

They never import each other.

- `transport`: gRPC over mutual TLS, directly or through an HTTP proxy, with separate control and bulk traffic.
- `rpc`: the operator API between clients and the daemon, over a Unix socket.
- `storage`: the SQLite database, vote log, key files, cards and genesis.
- `vault`: data sets encrypted at rest.
- `databases`: read-only SQL queries, and their results as Parquet.
- `compute`: execution of task items on the organisation's machines.
- `discovery`: zeroconf discovery on the local network.
- `telemetry`: clocks, logs and statistics.
"""
