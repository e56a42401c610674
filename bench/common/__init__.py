"""What several benchmarks share. Each module uses only those above it.

options      the common options of the command line
table        results as Markdown, and lines of progress
usage        the CPU time, memory and disk space of a process
native       compiles helpers that are written in C
ycsb         runs the workloads of `psdb bench`
tpcc         runs the loader and the clients of py-tpcc, and checks their work
deployments  PSDB and MongoDB with equal durability
connection   commands and change streams on raw sockets
servers      deployments in a temporary directory, without the balancer
accounts     small documents, and operations on them as prebuilt messages
orders       the same accounts, grown into documents that compress like real ones
clients      clients that send the operations, with little CPU
quotas       a control group with a CPU quota or a limit of memory for each node
clusters     sharded clusters of PSDB and MongoDB
rounds       one measurement of a cluster under quotas
saturation   clusters with more clients than they can serve
"""
