"""`scripts/search fuzz`: gives damaged and random bytes to every function that reads foreign data.

Each must either accept them or raise one of the errors that it declares. `targets` lists the functions.
"""
