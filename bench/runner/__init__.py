"""bench/run: starts benchmarks, and writes the manual's tables and the README's figures. Each module uses only those above it.

commands     the benchmarks that exist, and the programs that they need
output       what a benchmark has printed, and the figures in it
documents    a table, and its place in the manual and in the README
machine      the machine, and how much of its time others have taken
tables       the benchmarks behind each table, its conditions, and the figures that it takes
measurement  measures one table, and writes it
"""
