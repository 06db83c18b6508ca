"""Deletes what this member holds of an ended job or study. See docs/retention.md."""
