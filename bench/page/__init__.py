"""bench/run: the tables of docs/reference/PERFORMANCE.md, and the README's figures. Each module uses only those above it.

output     what a benchmark has printed, and the figures in it
documents  a table, and its place in the page and in the README
machine    the machine, and how much of its time others have taken
tables     the benchmarks behind each table, and the figures that it takes from them
"""
