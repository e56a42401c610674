"""The benchmark of reports and time series.

The cost of a query is the mean CPU time of the server's whole process, with one client and other constants in each run. Loads and writes count
until the server is idle again. MongoDB is a replica set of one, so both servers log their changes, and neither gets further indexes.
DuckDB has typed tables in memory and one thread.

Invariants: the data and the constants come from fixed seeds, and a wrong answer ends the run. Each module uses only those above it.

workload                what a workload consists of
orders, events, series  the workloads
dataset                 their generated data, in files that later runs reuse
reference               DuckDB, which has the right answers
server                  PSDB or MongoDB with one collection
figures                 what was measured, and the tables
parts                   the measurements
"""
