"""Tells a member's people when a decision waits, a job ends or the ledger stalls. See docs/monitoring.md."""
