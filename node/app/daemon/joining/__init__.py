"""Joining: the wait for admission, the download up to a checkpoint, the roster's code, and old join requests."""
