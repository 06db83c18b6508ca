"""What Lepton can find in users' data, files and programs, and what it then does. See docs/findings.md.

`declaration` has the outcomes, `catalog` collects the declarations of the other modules, and `acceptance` stops an act.
"""
