"""Small helpers for the text that operators read: units, timestamps, lists of members, budgets and package versions."""
