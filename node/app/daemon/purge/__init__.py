"""Deletes what this member holds of an ended job or study. See docs/stopping.md#delete-a-job-or-study."""
