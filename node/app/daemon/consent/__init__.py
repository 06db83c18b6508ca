"""Makes a withdrawal of consent take effect at this member before the ledger has it. See docs/stopping.md."""
