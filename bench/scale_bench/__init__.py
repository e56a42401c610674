"""What sharding costs and gains. Each module uses only those above it.

options     the options that the commands share
pattern     a pattern of an application, and the database that it runs in
reads       patterns that read a web shop
writes      patterns that write
patterns    bench/patterns: all of them beside MongoDB
operations  the six operations on accounts, and clients that send them
capacity    bench/capacity: these on three and nine nodes
keys        bench/unique_keys: memory and restarts with millions of unique keys
"""
