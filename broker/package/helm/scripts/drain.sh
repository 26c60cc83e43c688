#!/bin/sh
# Runs before a pod stops: moves its leaders, and waits until the other nodes can do without it. The pod stops whatever comes of that.
set -eu
id=$((${POD_NAME##*-} + 1))
health=$(coreline cluster health --local "$DATA_DIR" --timeout 5s --json) || true

# Nobody could take over from a single node, and a node that does not answer cannot be drained.
echo "$health" | grep -Eq '"brokers": *([2-9]|[1-9][0-9])' || exit 0
# A drain lasts, so the next start must end it, unless it is the operator's.
echo "$health" | grep -Eq "node $id is (drained|being decommissioned)" || : >"$DRAINED_MARK"
coreline cluster drain "$id" --local "$DATA_DIR" --timeout "${DRAIN_SECONDS}s"
