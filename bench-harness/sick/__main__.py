"""The rows and their sizes."""

import sys

from rig import kafka, network
from rig.command import Command
from rig.stage import TrialError
from sick import faults, sound, trial

command = Command(
    "Measures what a sick node costs stock producers. Run nothing else meanwhile.",
    {fault.name: trial.row_of(fault) for fault in faults.ALL}
    | {
        "full-load": sound.full_load,
        "restart": sound.rolling_restart,
        "far": sound.far_follower,
        "uneven": sound.uneven_disks,
    },
)
command.size("--seconds", 45, "length of a fault, and of the rows far and uneven")
command.size("--minutes", 20, "length of the row full-load")
command.size("--runs", 3, "runs of each fault on Coreline")
command.parser.add_argument("--only", choices=["coreline", "kafka"], help="leaves the other out")
try:
    # Maven cannot fetch anything from inside the namespaces.
    kafka.jars(command.parser.parse_intermixed_args().kafka_libs)
    network.isolate()
except TrialError as error:
    command.parser.exit(3, f"{error}\n")
sys.exit(command.run())
