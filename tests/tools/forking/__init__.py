"""Starts daemons, commands, workers, simulations and scripts by forking a server that has imported their modules.

Importing takes 1 to 5 s of CPU for each of these processes, and a fork takes under 0.1 s. `tests/conftest.py` hooks
into `subprocess.Popen`, so tests and the product start processes as usual. A forked process is a direct child of the
process that started it, with the requested command line, streams, environment, folder and session. Signals, exit codes
and `waitpid` therefore work as after an exec.

It differs in three ways: it has torch loaded, it shares the server's hash seed, and `/proc/PID/environ` shows the
server's environment. Mark a test `real_exec` if it depends on one of them. Task processes are forked only with the
fixture `forked_tasks`, and workers' scripts only with `forked_programs`. Sandboxed processes, workers with a memory
limit, and all other commands always use exec.
"""
