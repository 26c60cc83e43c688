"""The rows and their sizes."""

import sys

from rig.command import Command
from tiers import latency, read

command = Command(
    "Measures tiered storage beside Apache Kafka. Run nothing else meanwhile.",
    {"read": read.row, "latency": latency.row},
)
command.size("--megabytes", 2000, "read: size of the topic in the tier")
command.size("--reads", 3, "read: rounds")
command.size("--rounds", 6, "latency: rounds, each with a run on five servers")
command.size("--seconds", 2, "latency: measured seconds of a run")
command.size("--warm-seconds", 15, "latency: Kafka's warm-up under that load")
command.size("--produce-rate", 20, "latency: MB/s of the producer")
command.size("--read-rate", 50, "latency: MB/s of the remote reader")
command.size("--segment-mib", 32, "size of the segments")
sys.exit(command.run())
