"""The benchmark `bench/run delays`. Each module uses only those above it.

injection     builds and controls proxy.c, which delays the links, and fsync.c, which delays the fsyncs
testbed       PSDB or MongoDB with these delays, and the check that the delays are in effect
application   what all applications have in common, and how their clients are timed
plain         reads and writes without transactions, and a job queue
transactions  transfers and checkouts
standard      TPC-C and YCSB
rows          the rows of the table
report        medians and ratios, as Markdown
__main__      options, and the order of a run
"""
