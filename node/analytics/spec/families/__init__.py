"""The families and links of generalized linear models. `catalog` lists those that a query can name."""
