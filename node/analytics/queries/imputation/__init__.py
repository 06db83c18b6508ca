"""Multiple imputation by chained equations. See docs/internals/imputation.md."""
