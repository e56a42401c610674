"""bench/run disks: a node whose data is not in its memory. Each module uses only those above it.

server         one node of either program, and clients on it
delay          builds and controls delay.c, the library that delays reads
slow_disk      rates and latencies while each read of a data file waits
move           what the move of a replica costs, and what clients notice of it
beyond_memory  CPU and bytes under a limit of memory
absence        what a node costs that has missed writes
indexes        one command builds nine indexes
restore        a new node gets a backup
split          the CPU time and the written bytes of a split
fill           a long load beside splits, and a crash
"""
