"""A member's journal of permits, and the translation of the ledger's records into its entries."""
