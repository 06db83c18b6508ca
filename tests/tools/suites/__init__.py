"""`scripts/test`: the tiers and their budgets, and what the tests of outside programs need before pytest starts."""
