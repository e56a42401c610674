"""bench/run growth: what a busy cluster serves while nodes join and leave. Each module uses only those above it.

application  collections of orders, and the workloads on them
traffic      clients that work in the background, and their latencies by second
timeline     what the cluster does meanwhile, from its health and its logs
plot         throughput and p99 over time, as SVG
testbed      nodes under quotas, with all of these
join         nodes join and leave; the references for that
new_key      what a new placement key costs
"""
