"""Applies `node.app.consent.lifecycle.sign_off` to the operator's calls."""
