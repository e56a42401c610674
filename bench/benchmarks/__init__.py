"""Each module or package here is a program that prints its figures. `bench/run` finds it by its name, with `-` in place of `_`.

A package with a `requirements.txt` gets a Python environment of its own, in `target`.
"""
