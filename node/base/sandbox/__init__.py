"""Runs untrusted programs, each in its own sandboxed process.

`process` is the parent's side and `serving` the child's; they exchange frames (`framing`). The child runs at the
operator's priority (`background`) and sees only the files that it is given (`sandbox`). Its memory is limited from
inside (`serving`, `seccomp`) and measured from outside (`memory`).

A program's source is one file or a packed folder (`bundle`), with declared `requirements`. The child imports it
(`source`) and seeds it (`seeding`). It may read a `data_folder`, and its `output` stays with the local operator.
"""
