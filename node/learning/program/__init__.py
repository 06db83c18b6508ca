"""Loads and runs user-defined PyTorch programs, and lists the built-in ones."""
