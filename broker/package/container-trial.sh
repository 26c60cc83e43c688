#!/usr/bin/env bash
# Tries the image, the seccomp profile and the compose file with podman, as root: broker/package/container-trial.sh PROGRAM_OR_PACKAGE
#
# It needs no registry: the base image is made from Debian's packages, or taken from BASE=TARBALL (with ca-certificates).
# Images, volumes and ports are in a temporary folder and in namespaces that end with the trial. Ends at the first step that fails.
set -euo pipefail
if [ $# != 1 ] || [ ! -f "$1" ] || [ "$(id -u)" != 0 ]; then sed -n '2,5s/^# \{0,1\}//p' "$0" >&2; exit 2; fi

# shellcheck source=broker/package/trial/podman.sh
. "$(dirname "$(readlink -f "$0")")/trial/podman.sh"
begin_trial "$1"
cd "$(dirname "$0")"
trap end_containers EXIT

get() { curl --silent --show-error --fail --location --cookie '' --noproxy '*' --max-time 10 "http://127.0.0.1:$1"; }
compose() { podman-compose -p trial "$@" >"$work/compose.log" 2>&1 || { cat "$work/compose.log"; exit 1; }; }
single() {
  podman run -d --name single --security-opt seccomp=seccomp.json -v single:/var/lib/coreline \
    -p 127.0.0.1:9092:9092 -p 127.0.0.1:9644:9644 -p 127.0.0.1:9645:9645 \
    -e KAFKA_CONSOLE_LISTEN=0.0.0.0:9645 -e KAFKA_INSECURE_LISTENERS=PLAINTEXT,ADMIN,CONSOLE "$@" localhost/coreline >/dev/null
  expect '^ready' get 9644/ready
}

echo "== the image, with $(podman --version)"
build_image
expect 'BEGIN CERTIFICATE' podman run --rm --entrypoint cat localhost/coreline /etc/ssl/certs/ca-certificates.crt

echo "== no option but the port, and any user id"
for user in '' --user=12345 --user=12345:54321; do
  podman run -d --name plain -p 9092:9092 $user localhost/coreline >/dev/null
  expect '^ready' podman exec plain coreline ready
  send 127.0.0.1:9092 1 100
  has 127.0.0.1:9092 100
  expect 'I/O mode: [a-z]+' podman logs plain
  expect '^wrote /tmp/coreline-bundle' podman exec plain coreline debug bundle
  podman rm --force --volumes --time 0 plain >/dev/null
done

echo "== nodes without an address of their own are not ready"
podman network create twins >/dev/null
for twin in one two; do
  podman run -d --name $twin --hostname $twin --network twins -e KAFKA_CLUSTER_JOIN=one,two -e KAFKA_CLUSTER_ADVERTISE=$twin:9093 \
    -e KAFKA_SHARDS=1 localhost/coreline >/dev/null
done
expect 'advertises the same address' podman exec one coreline ready
podman rm --force --volumes --time 0 one two >/dev/null

echo "== a wrong variable is named"
expect 'KAFKA_NUM_PARTITIONS.*' podman run --rm --timeout 20 -e KAFKA_NUM_PARTITIONS=many localhost/coreline

echo "== one node: variables, the host's shared memory, kill -9, a new container, SIGTERM"
install -d -o 9092 -g 9092 -m 700 /run/coreline-1
settings=(-v /run/coreline-1:/run/coreline -e KAFKA_JOURNAL_MEMORY_DIR=/run/coreline -e KAFKA_LOG_DURABILITY_CLASS=replicated)
single "${settings[@]}" -e KAFKA_NUM_PARTITIONS=5
expect 'Seccomp:.2' podman exec single cat /proc/1/status
expect 'I/O mode: uring' podman logs single
said=$(podman exec -w /tmp single sh -ec 'touch a; cp -a a b; ln -s a c; tar cf d.tar a b c; mv b e; ls -l >/dev/null' 2>&1)
[ -z "$said" ] || { echo "$said" >&2; exit 1; }
expect '^coreline_open_listeners 0' get 9644/metrics
pid=$(podman inspect --format '{{.State.Pid}}' single)
send 127.0.0.1:9092 1 1000
kill -9 "$pid"
expect '^137$' podman wait single
expect 'coreline.*' ls /run/coreline-1
podman rm single >/dev/null
single "${settings[@]}"
has 127.0.0.1:9092 1000
expect 'with 5 partitions' kcat -b 127.0.0.1:9092 -L
expect numbers get 9645/topics
podman stop --time 60 single >/dev/null
expect '^0$' podman wait single

echo "== three nodes: one cluster, from the host and from inside"
compose up -d
expect '^healthy: 3 brokers.*' podman exec trial_node1_1 coreline cluster health
podman healthcheck run trial_node2_1
expect '^healthy: 3 brokers.*' podman run --rm --network host --entrypoint coreline localhost/coreline cluster health -b 127.0.0.1:39092
podman exec trial_node1_1 coreline topic create numbers -p 6 -r 3
send 127.0.0.1:19092 1 1000

echo "== each node's probes, and its console with records of all nodes"
podman exec trial_node1_1 coreline topic create words -p 6
for partition in 0 1 2 3 4 5; do echo "word-$partition" | kcat -b 127.0.0.1:19092 -P -t words -p $partition; done
for node in 1 2 3; do
  expect '^ready' get ${node}9644/ready
  for page in 9644/health 9644/metrics 9645/ 9645/groups 9645/latency; do get $node$page >/dev/null; done
  for partition in 0 1 2 3 4 5; do expect "word-$partition" get "${node}9645/records?topic=words"; done | xargs
done

echo "== a node is killed, and returns"
podman stop --time 0 trial_node1_1
send 127.0.0.1:29092 1001 2000
has 127.0.0.1:39092 2000
podman start trial_node1_1
expect '^healthy: 3 brokers.*' podman exec trial_node1_1 coreline cluster health

echo "== new containers on the same volumes"
compose down
compose up -d
expect '^healthy: 3 brokers.*' podman exec trial_node3_1 coreline cluster health
has 127.0.0.1:19092 2000
echo "all of it worked"
