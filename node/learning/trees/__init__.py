"""Gradient-boosted trees from exact sums of histograms, without PyTorch. See docs/internals/trees.md."""
