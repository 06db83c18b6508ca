"""The base layer: shared types, their canonical encoding, cryptography, and the interfaces for I/O."""
