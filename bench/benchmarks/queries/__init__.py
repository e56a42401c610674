"""The benchmark `bench/run queries`. Each module uses only those above it.

answers     when two answers are the same
data        the shop's documents and indexes
workload    the queries, and the means that they count for
servers     starts the servers, and reads their CPU time
load        stores the collections that a server lacks
measure     runs a query on servers in turns
saved       MongoDB's results from earlier runs
writes      index builds and writes, in a scratch collection
vectors     vector search, and its expected answer
report      tables and JSON
__main__    options, and the order of a run
"""
