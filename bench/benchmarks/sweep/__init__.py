"""The sweep: each operator, update operator and stage at two sizes, by the CPU time of PSDB and of MongoDB.

- `data` has the collections of one size.
- `expressions`, `stages` and `updates` have the cases.
- `__main__` measures them, and prints the table.
"""
