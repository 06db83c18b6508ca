"""R's model formulas, as data: parsing them into queries, and validating those against a plan."""
