"""The rows and their sizes."""

import sys
from pathlib import Path

from balance import disks, idle, move, reports
from rig.command import Command

command = Command(
    "Measures the latency objective and the balancer. Run nothing else meanwhile.",
    {
        "move": move.row,
        "fill": move.fill_row,
        "disks": disks.row,
        "idle": idle.row,
        "reports": reports.row,
    },
)
command.size("--megabytes", 2000, "move: size of the replica")
command.size("--moves", 3, "move: moves in each cluster")
command.size("--rate", 500, "move and fill: records per second of the producer that is timed")
command.size("--warm-seconds", 60, "move: Kafka's warm-up under the whole load")
add = command.parser.add_argument
add("--gigabytes", type=float, default=4, metavar="N", help="fill: what moves to the new node (4)")
add("--set", action="append", default=[], metavar="KEY=VALUE", help="fill: a setting of all nodes")
add("--logs", type=Path, metavar="DIR", help="fill: keeps the nodes' logs and the load's result")
command.size("--trials", 3, "disks: trials, of eight minutes each")
command.size("--partitions", 1000, "idle: partitions, each with three replicas")
command.size("--replicas", 100_000, "reports: partitions, each with one replica")
command.size("--rounds", 5, "idle and reports: rounds of measuring")
sys.exit(command.run())
