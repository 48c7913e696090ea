"""What Tessera knows about each programming language.

`language` defines those facts, and `registry` lists the modules that supply them. `ci` reads a project's CI.
`observers/` has the files that test runners load.
"""
