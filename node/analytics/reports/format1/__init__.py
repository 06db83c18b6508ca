"""The renderer of format 1 of saved results. **Frozen: never edit this package.**

A page is verified by rendering it again, so any change to this output would invalidate pages that exist. The package
has its own copy of everything that reaches a page, and a test pins its source. To change a report, add a format that
replaces the modules that differ and imports the rest, as `format2` does.
"""
