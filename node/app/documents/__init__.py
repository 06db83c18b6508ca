"""Documents that anyone with the genesis file can verify: model cards, result pages, proofs and audits."""
