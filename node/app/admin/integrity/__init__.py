"""Verifies a member's stored files against the checksums, digests and signatures that they already have.

Each module divides one kind of store into parts. `node.app.admin.doctor.registry` says when they are verified.
"""
