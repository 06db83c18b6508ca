"""Machine-learning definitions that the ledger, the engine and the workers share. Nothing here imports torch."""
