#!/bin/sh
# Starts the node of this pod with the settings that the release leaves to it, and takes back the drain of its last stop.
set -eu
id=$((${POD_NAME##*-} + 1))
address=$POD_NAME.$NODES_DOMAIN
join=$(cat /etc/coreline/join)
case ${POD_IP:-} in *:*) all='[::]' ;; *) all=0.0.0.0 ;; esac

# Prints the release's own value of a setting.
given() {
  variable=$(echo "$1" | tr 'a-z.' 'A-Z_')
  { printenv "KAFKA_CFG_$variable" "KAFKA_$variable" || sed -n "s/^\"$1\" = \"\(.*\)\"\$/\1/p" /etc/coreline/coreline.toml; } | grep -m1 . || true
}

default() { # setting, value
  [ -n "$(given "$1")" ] || export "KAFKA_$(echo "$1" | tr 'a-z.' 'A-Z_')=$2"
}

# A decommissioned node stays out while the pod lasts in which it served. A later pod is a new node. Each pod gets a new /tmp.
pod="${POD_IP:-} $(stat -c '%i %w' /tmp)"
served=$DATA_DIR-served-in
export CORELINE_DECOMMISSIONED_MARK="$DATA_DIR-is-decommissioned"
if [ -e "$CORELINE_DECOMMISSIONED_MARK" ]; then
  if grep -qsxF "$pod" "$served"; then
    echo "node $id is decommissioned: lower replicas, or delete this pod to have it join as a new node" >&2
    exit 1
  fi
  old=$DATA_DIR-until-$(date -u +%Y%m%dT%H%M%SZ)
  [ ! -e "$DATA_DIR" ] || mv "$DATA_DIR" "$old"
  rm -f "$DRAINED_MARK" "$CORELINE_DECOMMISSIONED_MARK"
  echo "node $id was decommissioned, and joins as a new node; its old files are in $old, which you may remove" >&2
fi

listeners=$(given listeners)
# Java takes 0.0.0.0 for the addresses of both families.
case $all$listeners in '[::]'*0.0.0.0:*)
  KAFKA_CFG_LISTENERS=$(echo "$listeners" | sed -E 's#(^|,|//) *0\.0\.0\.0:#\1[::]:#g')
  export KAFKA_CFG_LISTENERS
  ;;
esac
default listeners "PLAINTEXT://$all:9092"
default advertised.listeners "$(echo "${listeners:-PLAINTEXT://:9092}" | sed -E "s#(^|,|//) *(0\.0\.0\.0|\[::\])?:([0-9])#\1$address:\3#g")"
default admin.listen "$all:9644"

if [ "${POD_ZONE-unused}" = "" ]; then
  echo "zoneAsRack needs the label topology.kubernetes.io/zone on this pod. Kubernetes copies it from the host with the feature" \
    "PodTopologyLabelsAdmission, which is on since 1.35" >&2
  exit 1
fi
[ -z "${POD_ZONE:-}" ] || default broker.rack "$POD_ZONE"

if [ -n "$join" ]; then
  # A node that names only itself founds a cluster only when it is given an id for it.
  if [ "$join" = "$address" ] && [ -z "$(given cluster.join)" ] && [ ! -e "$DATA_DIR/meta.a" ] && [ ! -e "$DATA_DIR/meta.b" ]; then
    default cluster.founding.id "$(tr -dc A-Za-z0-9 </dev/urandom | head -c 21)A"
  fi
  default cluster.join "$join"
  default cluster.listen "$all:9093"
  default cluster.advertise "$address:9093"
elif [ -e "$DATA_DIR/cluster.a" ] || [ -e "$DATA_DIR/cluster.b" ]; then
  # A single node with logins that has been a cluster cannot run alone any more. No other pod reaches its loopback.
  insecure=$(given insecure.listeners)
  set -- --join 127.0.0.1 --cluster-listen 127.0.0.1:9093 --set "insecure.listeners=${insecure:+$insecure,}CLUSTER"
fi

(
  until coreline ready; do sleep 1; kill -0 $$; done
  echo "$pod" >"$served"
  if [ -e "$DRAINED_MARK" ]; then
    until coreline cluster resume "$id" --local "$DATA_DIR"; do sleep 1; kill -0 $$; done
    rm "$DRAINED_MARK"
  fi
) >/dev/null 2>&1 &

exec coreline serve --config /etc/coreline/coreline.toml --kafka-env --data-dir "$DATA_DIR" --node-id "$id" "$@"
