"""Format 4 of saved results: exact and private studies, and the queries of version 2. **Frozen** like format 1.

It imports only itself and earlier formats. Each kind of query has a module of its name, with a function `report`.
"""
