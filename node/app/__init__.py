"""The application layer: assembles a member from its folder, runs it as a daemon, and serves the operator.

Start with `daemon.assembly`, which wires up a member's components, and `daemon.main`, the process around them.
`folder.settings` describes the member's folder.
"""
