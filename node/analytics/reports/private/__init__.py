"""The reports of a private study's results. Each kind of query has a module of its name, with a function `report`."""
