#!/bin/sh
# Runs before a pod stops: moves its leaders, and waits until the other nodes can do without it. The pod stops whatever comes of that.
set -eu
id=$((${POD_NAME##*-} + 1))
nodes=$(coreline cluster nodes --local "$DATA_DIR" --timeout 5s)

# Nobody could take over from a single node.
[ "$(echo "$nodes" | wc -l)" -gt 2 ] || exit 0
# A drain lasts, so the next start must end it, unless it is the operator's.
echo "$nodes" | grep -Eq "^ *$id .*(drained|leaving)" || : >"$DRAINED_MARK"
coreline cluster drain "$id" --local "$DATA_DIR" --timeout "${DRAIN_SECONDS}s"
