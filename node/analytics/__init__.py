"""Federated statistics: study plans, the queries that they permit, and their results. Nothing here imports torch."""
