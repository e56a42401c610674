"""What sharding costs and gains. Each module uses only those above it.

options     the options that the commands share
pattern     a pattern of an application, and the database that it runs in
reads       patterns that read a web shop
writes      patterns that write
patterns    bench/patterns: all of them beside MongoDB
operations  accounts, and operations on them as prebuilt messages
clients     clients that send these, with little CPU
quotas      a control group with a CPU quota or a limit of memory for each node
clusters    sharded clusters of PSDB and MongoDB
rounds      one measurement, and the tables
capacity    bench/capacity: what clusters of several sizes serve under equal quotas
load        saturated clusters, for the next two
networks    bench/networks: lost zones, regions, slow nodes and broken links
placement_keys  bench/placement_keys: automatic keys against none
keys        bench/unique_keys: memory and restarts with millions of unique keys
"""
