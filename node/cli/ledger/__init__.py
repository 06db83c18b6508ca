"""The commands that read, audit and maintain the ledger."""
