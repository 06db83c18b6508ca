"""A seeded comparison of real members with a reference model of data sharing. See docs/internals/testing.md."""
