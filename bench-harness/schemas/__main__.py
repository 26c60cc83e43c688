"""The rows and their sizes."""

import sys

from rig.command import Command
from schemas import disturbance, http_produce, registry, validation

command = Command(
    "Measures the schema registry and the HTTP port. Run nothing else meanwhile.",
    {
        "registry": registry.row,
        "validation": validation.row,
        "http": http_produce.row,
        "disturbance": disturbance.row,
    },
)
command.size("--schemas", 20_000, "registry: number of schemas")
command.size("--runs", 3, "registry, http: restarts, and runs of each load")
command.size("--seconds", 2, "registry, http, disturbance: measured seconds of a run")
command.size("--blocks", 40, "validation: rounds")
command.size("--requests", 1000, "validation: requests of a block")
command.size("--warm-seconds", 30, "validation: Kafka's warm-up under that load")
command.size("--rounds", 9, "disturbance: rounds")
sys.exit(command.run())
