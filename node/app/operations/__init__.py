"""One row for each thing that a user can do in the dashboard, through the HTTP API or with `--remote`.

`row` defines a row, each topic's module has its rows, and `table` collects them. The command line reads the table
before it loads a command, so this package imports neither the client nor the settings.
"""
