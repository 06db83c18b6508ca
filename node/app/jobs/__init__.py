"""Drafts, proposes and continues training jobs."""
