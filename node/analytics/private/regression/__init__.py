"""Private linear and logistic regression."""
