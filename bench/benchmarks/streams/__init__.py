"""The benchmark `bench/run streams`. Each module uses only those above it.

latency         one stream beside writes at a fixed rate, on PSDB and on MongoDB
many_streams    the writers' rate and the memory with many streams on one collection
idle_shards     the CPU time of each node for one stream on many idle shards
__main__        options, and the order of a run
"""
