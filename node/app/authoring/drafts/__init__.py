"""Drafts job files from tables, schemas, scripts and Flower apps. Start with `job`."""
