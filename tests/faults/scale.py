"""Another name of bench/capacity, which has all options of this script."""

import os
import sys

if __name__ == "__main__":
    command = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../bench/capacity")
    os.execv(command, [command, *sys.argv[1:]])
