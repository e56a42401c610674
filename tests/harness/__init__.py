"""Starts PSDB and MongoDB on loopback, for tests and benchmarks. Needs Linux, and the root of the repository on Python's path.

    with Processes(directory) as processes:
        cluster = Cluster(processes, "target/debug/psdb", count=3)
        cluster.await_replicas()
        cluster[0].kill()
        cluster[1].connect().shop.orders.insert_one({})
        cluster[0].start()

Invariants: servers get free ports, so any number of runs can share a machine. Only processes that were started here are stopped, and none
outlives its `Processes`. Each module uses only those above it.

processes      owns processes and their logs; free ports; waiting
server         a server with an address and a data directory, which can be restarted
psdb           nodes and clusters of PSDB
links          clusters whose links can be delayed and cut
load_balancer  a TCP load balancer in front of servers
mongodb        a standalone MongoDB, replica sets, and routers
"""

from .links import LinkedCluster
from .load_balancer import LoadBalancer
from .mongodb import Mongod, Mongos, replica_set
from .processes import (
    ENVIRONMENT,
    HOST,
    TIMEOUT_S,
    Processes,
    Word,
    free_ports,
    listens,
    stop,
    until,
)
from .psdb import Cluster, Node
from .server import Client, Server

__all__ = [
    "ENVIRONMENT",
    "HOST",
    "TIMEOUT_S",
    "Client",
    "Cluster",
    "LinkedCluster",
    "LoadBalancer",
    "Mongod",
    "Mongos",
    "Node",
    "Processes",
    "Server",
    "Word",
    "free_ports",
    "listens",
    "replica_set",
    "stop",
    "until",
]
