"""The benchmark of reports and time series. docs/internals/BENCHMARKING.md describes its method.

Invariants: the data and the constants come from fixed seeds, and a wrong answer ends the run. Each module uses only those above it.

workload                what a workload consists of
orders, events, series  the workloads
dataset                 their generated data, in files that later runs reuse
reference               DuckDB, which has the right answers
server                  PSDB or MongoDB with one collection
figures                 what was measured, and the tables
parts                   the measurements
"""
