"""Members that run the core of chained sums in virtual time, and the fault search over them."""
