"""Stores, approves, stops and lists permits of any kind."""
