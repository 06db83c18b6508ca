"""Runs deploy/Containerfile without a container engine, for `scripts/image`."""
