"""Injects faults into a cluster of real processes, and starts such a cluster.

The campaign and the measurement of failover use it. Each fault is a generator. It changes something on the node of a primary,
yields the seconds to wait, and reverts the change. `seconds` is the duration of the fault.
"""

import contextlib
import ctypes
import os
import random
import signal
import time

from cluster import DISK_RESERVE_BYTES, Cluster
from disks import Disks
from network import CLIENTS, Network
from system import Unavailable

# From <linux/sched.h>.
CLONE_NEWNET = 0x40000000


def kill(cluster, node, others, seconds):
    cluster.kill(node)
    yield seconds
    cluster.start(node)


def pause(cluster, node, others, seconds):
    cluster.signal(node, signal.SIGSTOP)
    yield seconds
    cluster.signal(node, signal.SIGCONT)


def handover(cluster, node, others, seconds):
    cluster.stop(node)
    yield seconds
    cluster.start(node)


def rolling(cluster, node, others, seconds):
    for each in [node, *others]:
        yield from handover(cluster, each, others, seconds)
        yield 2


def partition(cluster, node, others, seconds):
    for other in [*others, CLIENTS]:
        cluster.network.block(node, other)
    for other in others:
        cluster.network.block(other, node)
    yield seconds
    cluster.network.heal()


def deaf(cluster, node, others, seconds):
    for other in others:
        cluster.network.block(node, other)
    yield seconds
    cluster.network.heal()


def mute(cluster, node, others, seconds):
    for other in others:
        cluster.network.block(other, node)
    yield seconds
    cluster.network.heal()


def wipe(cluster, node, others, seconds):
    cluster.kill(node)
    yield seconds
    cluster.wipe(node)
    cluster.start(node)
    yield 3


def full(cluster, node, others, seconds):
    position = cluster.log_bytes(node)
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        # Repeat this, because the node also deletes files.
        cluster.disks.fill(node)
        yield 0.2
    yield from free_disk(cluster, node, position)


def scarce(cluster, node, others, seconds):
    position = cluster.log_bytes(node)
    cluster.disks.fill(node, except_bytes=DISK_RESERVE_BYTES // 2)
    yield seconds
    # The node still stores the writes of the other primaries, so the rest of its disk can become full too.
    yield from free_disk(cluster, node, position)


def free_disk(cluster, node, position):
    """Frees the disk, and starts the node if it has stopped because the disk was full. `position` is that of its log at the start
    of the fault."""
    cluster.disks.empty(node)
    # The node may still be stopping.
    yield 1
    if cluster.has_ended(node):
        said = cluster.log_since(node, position)
        if FULL_DISK_SAID not in said:
            raise RuntimeError(f"n{node} stopped for another reason than a full disk: {said}")
        cluster.start(node)


def stall(cluster, node, others, seconds):
    cluster.disks.stall(node)
    yield seconds
    cluster.disks.heal()


NEED_NAMESPACES = {partition, deaf, mute}
NEED_DISKS = {full, scarce, stall}
# The log message of a node that stops because its disk is full.
FULL_DISK_SAID = "No space left on device"
# With these faults, the disk accepts no writes, or soon will not, so another node must become the primary.
MOVE_THE_PRIMARY = {full, scarce, stall}


@contextlib.contextmanager
def running_cluster(program, directory, nodes, faults, spare=0, secure=False, witnesses=None):
    """Starts a cluster, and yields it with the faults that are possible on this machine. Prints the skipped ones. There is room
    for `spare` additional nodes. In a secure cluster, clients must use TLS and sign in."""
    with contextlib.ExitStack() as undo:
        tag = str(random.randrange(1 << 16))
        network, faults = attempt(lambda: Network(nodes + spare, tag), "network namespaces", NEED_NAMESPACES, faults)
        if network:
            undo.callback(network.remove)
        disks = None
        if NEED_DISKS.intersection(faults):
            disks, faults = attempt(lambda: Disks(directory, nodes + spare), "disks of their own", NEED_DISKS, faults)
        if disks:
            undo.callback(disks.remove)
        cluster = Cluster(os.path.abspath(program), directory, nodes, network, disks, secure=secure, witnesses=witnesses)
        undo.callback(cluster.stop_all)
        if disks:
            undo.callback(disks.heal)
        enter(network)
        cluster.start_all()
        yield cluster, faults


def attempt(make, what, needed_for, faults):
    """Calls `make`, and returns its result and all faults. If it is not available, returns None and the faults that do not need
    it."""
    try:
        return make(), faults
    except Unavailable as reason:
        left_out = sorted(fault.__name__ for fault in needed_for.intersection(faults))
        print(f"skipped {left_out}: no {what} here: {reason}", flush=True)
        return None, [fault for fault in faults if fault not in needed_for]


def enter(network):
    """Moves this process into the clients' namespace. Processes of nodes are started in their own namespaces."""
    if network:
        handle = os.open(f"/run/netns/{network.namespace(CLIENTS)}", os.O_RDONLY)
        # os.setns only exists since Python 3.12.
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.setns(handle, CLONE_NEWNET) != 0:
            raise OSError(ctypes.get_errno(), "entering the clients' namespace failed")
        os.close(handle)


def named(parser, text, known, what="fault"):
    """The faults with these names, which are separated by commas. Ends the program if a name is unknown."""
    names = {each.__name__.lower(): each for each in known}
    unknown = [name for name in text.split(",") if name not in names]
    if unknown:
        parser.error(f"unknown {what}: {', '.join(unknown)}; choose from {', '.join(names)}")
    return [names[name] for name in text.split(",")]


def percentile(ordered, percent):
    """The smallest value that is not exceeded by `percent` percent of all values."""
    return ordered[max(0, -(-len(ordered) * percent // 100) - 1)]
