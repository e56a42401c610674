"""Measures two copies and a witness on real processes, and prints a Markdown table."""

import tempfile
from pathlib import Path

from bench.common.deployments import keep_logs
from bench.common.options import parser_of, positive
from tests.harness import Processes

from . import cost, failover, memory, sites

PARTS = {"failover": failover.measure, "losses": sites.losses, "latency": sites.latency, "cost": cost.measure, "memory": memory.measure}


def main() -> None:
    parser, default = parser_of("witnesses", __doc__), "(default: %(default)s)"
    parser.add_argument("--only", choices=PARTS, action="append", help="default: all parts")
    parser.add_argument("--rounds", type=positive, default=10, help=f"failover: kills of each kind {default}")
    parser.add_argument("--megabytes", type=positive, default=5000, help=f"cost: of orders {default}")
    parser.add_argument("--shards", type=positive, default=1000, help=f"memory: of the collection {default}")
    parser.add_argument("--value-bytes", type=positive, default=2_000_000, help=f"memory: of an insert; with few, the limit of entries ends the log {default}")
    parser.add_argument("--memory-mib", type=positive, default=512, help=f"memory: the witness's limit {default}")
    parser.add_argument("--control-group", type=Path, help="memory: the parent of the witness's group (default: the group of this process)")
    parser.add_argument("--logs", type=Path, help="a directory that keeps the nodes' logs")
    options = parser.parse_args()
    print("| two copies and a witness | |\n|---|--:|")
    for part in options.only or PARTS:
        with tempfile.TemporaryDirectory() as directory, Processes(Path(directory)) as processes:
            try:
                for name, value in PARTS[part](options, processes).items():
                    print(f"| {name} | {value:.{2 if value < 10 else 0}f} |", flush=True)
            finally:
                if options.logs:
                    keep_logs(Path(directory), options.logs / part)


if __name__ == "__main__":
    main()
