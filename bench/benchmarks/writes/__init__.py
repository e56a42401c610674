"""The benchmark `bench/run writes`. Each module uses only those above it.

documents           the documents that are loaded, encoded cheaply
server              what the benchmark asks of any server, and how its CPU time is counted
wire_server         PSDB and MongoDB
postgres            PostgreSQL with JSONB
table               rows with their targets, as Markdown
run                 the options of a run: which servers it starts, and its scale
growth              the large load, deletes, `compact`, and large documents
operations          point operations, YCSB, bulk loads, latency and transfers
large_transactions  the size of a transaction
tpcc                TPC-C, and the check that its transactions were committed
__main__            options, and the order of a run
"""
