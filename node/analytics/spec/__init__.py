"""What members agree on: the plan of a study, and a query. Both are untrusted input."""
