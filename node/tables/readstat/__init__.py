"""Reads SPSS, Stata and SAS files through pyreadstat. The entry point is `table.read_statistical_file`."""
