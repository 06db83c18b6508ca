"""`scripts/test`: the table of suites, what each needs before pytest starts, and the order of their files."""
