#!/bin/sh
# Starts the node of this pod, and takes back the drain of its last stop.
set -eu
id=$((${POD_NAME##*-} + 1))
address=$POD_NAME.$NODES_DOMAIN

if [ -e "$DRAINED_MARK" ]; then
  (
    until coreline ready && coreline cluster resume "$id" --local "$DATA_DIR"; do sleep 1; done >/dev/null 2>&1
    rm "$DRAINED_MARK"
  ) &
fi

# The chart's `env` comes first, so that a secured cluster can name its own listeners.
export KAFKA_ADVERTISED_LISTENERS="${KAFKA_ADVERTISED_LISTENERS:-PLAINTEXT://$address:9092}"
if grep -q '^"cluster.join"' /etc/coreline/coreline.toml; then
  export KAFKA_CLUSTER_ADVERTISE="$address:9093"
fi
exec coreline serve --config /etc/coreline/coreline.toml --kafka-env --data-dir "$DATA_DIR" --node-id "$id"
