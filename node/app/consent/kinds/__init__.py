"""One declaration for each kind of permit, without I/O."""
