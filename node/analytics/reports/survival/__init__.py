"""The estimators, tables and texts of the reports of survival curves."""
