"""Applies `node.app.folder.sign_off` to the operator's calls."""
