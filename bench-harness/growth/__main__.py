"""Measures how the cost of each feature grows with its input.

A row does its work as a user would, on two new nodes: one with a small input, and one with ten
times as much. They take turns, and each result is checked. Figures are for one item, and growth
is the large input's figure divided by the small one's. So 1 is work in proportion to the items,
and 0.1 is work that all items share. A round trip for each item also has a growth of 1, so some
figures of the large input have a limit of their own.

Requests are those that /metrics counts, waits are the tool's voluntary context switches, and
bytes from the disk are those of /proc/PID/io, so the data must not be on a tmpfs. Counts hold on
a busy host; times need a quiet one and a release build. The goals are for the full size.
"""

import sys

from growth.rows import ROWS
from rig.command import Command

command = Command(__doc__, ROWS)
command.size("--percent", 100, "size of all inputs, in percent of the full one")
command.size("--rounds", 3, "measurements of each input; a verdict needs three")
sys.exit(command.run())
