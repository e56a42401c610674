"""Measures the console's first paint, and the CPU time that an open page costs each node of a cluster under load.
tests/console/measure.js describes the method."""

import os
import subprocess

from bench.common.options import ROOT, parser_of, positive


def main() -> None:
    parser = parser_of("console", __doc__)
    parser.add_argument("--operations", type=positive, default=200, help="a second, for each node (default: %(default)s)")
    options = parser.parse_args()
    os.environ["PSDB"] = os.path.abspath(options.psdb)
    os.chdir(ROOT / "tests/console")
    subprocess.run(["./install"], check=True)
    os.execvp("node", ["node", "measure.js", str(options.operations)])


if __name__ == "__main__":
    main()
