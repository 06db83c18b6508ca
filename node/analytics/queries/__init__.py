"""The statistical procedures, one for each kind of query."""
