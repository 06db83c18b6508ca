"""Runs programs that other organisations may have written: each in a process of its own, with walls around it.

`process` is the parent's side and `serving` the child's; they speak in frames (`framing`). The process steps back
behind the daemon (`background`) and sees nothing of the machine but what it is given (`confinement`).
Its memory is limited from inside (`serving`, `seccomp`) and measured from outside (`memory`).
"""
