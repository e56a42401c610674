"""Two copies and a witness. Each module uses only those above it.

layout    a collection on such a cluster, and when it is complete
failover  the pause after the loss of a copy
sites     two sites and a distant witness: latency, and the loss of each
cost      disk and CPU against three copies
memory    a small witness of many shards, until its log is full
"""
