"""Text that members exchange outside the ledger."""
