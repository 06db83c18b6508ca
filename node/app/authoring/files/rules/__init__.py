"""Reads and tests an organisation's contract file before it is deployed on the ledger."""
