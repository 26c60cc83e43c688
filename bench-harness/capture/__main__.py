"""The rows and their sizes."""

import sys

from capture import agreement, limits
from rig.command import Command

command = Command(
    "Tries `coreline-bench capture`. Run nothing else meanwhile.",
    {"agreement": agreement.row, "topics": limits.topics, "memory": limits.memory},
)
command.size("--rounds", 3, "captures of each load")
command.size("--bursts", 3, "agreement: length of a capture, in bursts that are 10 s apart")
command.size("--warm-up", 90, "agreement: seconds of each load before the first round")
command.size("--topics", 5000, "topics: their number")
command.size("--records", 200_000, "memory: records of the smaller topic")
sys.exit(command.run())
