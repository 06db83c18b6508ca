"""Small helpers for the text that operators read: units, timestamps, budgets and package versions."""
