#!/usr/bin/env bash
# Tries the image, the seccomp profile and the compose file with podman, as root: broker/package/container-trial.sh PROGRAM_OR_PACKAGE
#
# It needs no registry: the base image is made from Debian's packages, or taken from BASE=TARBALL. Images, volumes and ports are in a
# temporary folder and in namespaces that end with the trial. Ends at the first step that fails.
set -euo pipefail
if [ $# != 1 ] || [ ! -f "$1" ] || [ "$(id -u)" != 0 ]; then sed -n '2,5s/^# \{0,1\}//p' "$0" >&2; exit 2; fi

if [ -z "${TRIAL_FOLDER:-}" ]; then
  work=$(mktemp -d /var/tmp/coreline-containers.XXXXXX)
  trap 'rm -rf --one-file-system "$work"' EXIT
  case $1 in *.deb) install -D "$1" "$work/ready/coreline_0.deb" ;; *) install -D "$1" "$work/ready/coreline" ;; esac
  if [ -n "${BASE:-}" ]; then cp "$BASE" "$work/base.tar"; else mmdebstrap --quiet --variant=essential bookworm "$work/base.tar"; fi
  TRIAL_FOLDER=$work unshare --net --mount "$0" "$1"
  exit
fi

work=$TRIAL_FOLDER
cd "$(dirname "$0")"
ip link set lo up
mount -t tmpfs tmpfs /run
export CONTAINERS_CONF=$work/containers.conf CONTAINERS_STORAGE_CONF=$work/storage.conf
cat >"$CONTAINERS_CONF" <<END
[containers]
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=4096:4096"]
log_driver = "k8s-file"
[network]
network_backend = "netavark"
network_config_dir = "$work/networks"
[engine]
runtime = "runc" # Debian 12's crun does not support hosts that have both versions of control groups.
cgroup_manager = "cgroupfs"
events_logger = "file"
END
printf '[storage]\ndriver = "overlay"\ngraphroot = "%s/storage"\nrunroot = "/run/storage"\n' "$work" >"$CONTAINERS_STORAGE_CONF"

end() {
  [ $? = 0 ] || for name in $(podman ps --all --format '{{.Names}}'); do echo "-- $name"; podman logs --tail 20 "$name"; done
  # Only this trial's containers are in its storage.
  podman rm --all --force --time 0 >/dev/null
}
trap end EXIT

expect() { # pattern, command...: repeats the command for up to a minute
  local said limit=$((SECONDS + 60))
  until said=$("${@:2}" 2>&1 || true); grep -m1 -oE -- "$1" <<<"$said"; do
    [ $SECONDS -lt $limit ] || { printf '%s\n%s\nexpected: %s\n' "${*:2}" "$said" "$1" >&2; exit 1; }
    sleep 1
  done
}
get() { curl --silent --show-error --fail --location --cookie '' --noproxy '*' --max-time 10 "http://127.0.0.1:$1"; }
send() { seq "$2" "$3" | timeout 90 kcat -b "127.0.0.1:$1" -P -t numbers -X enable.idempotence=true -X sticky.partitioning.linger.ms=0; }
has() { timeout 60 kcat -b "127.0.0.1:$1" -C -t numbers -e -q | sort -n | cmp - <(seq "$2"); echo "$2 records, each once"; }
compose() { podman-compose -p trial "$@" >"$work/compose.log" 2>&1 || { cat "$work/compose.log"; exit 1; }; }
single() {
  podman run -d --name single --security-opt seccomp=seccomp.json -v single:/var/lib/coreline \
    -p 127.0.0.1:9092:9092 -p 127.0.0.1:9644:9644 -p 127.0.0.1:9645:9645 \
    -e KAFKA_CONSOLE_LISTEN=0.0.0.0:9645 -e KAFKA_INSECURE_LISTENERS=CONSOLE "$@" localhost/coreline >/dev/null
  expect '^ready' get 9644/ready
}

echo "== the image, with $(podman --version)"
podman import --quiet --change ENV=PATH=/usr/sbin:/usr/bin:/sbin:/bin "$work/base.tar" localhost/base
# The trial has no network to install authorities from, so it takes those of the host.
cp "$work/base.tar" "$work/authorities.tar"
tar -C / -rf "$work/authorities.tar" ./etc/ssl/certs/ca-certificates.crt ./usr/share/doc/ca-certificates/copyright
podman import --quiet --change ENV=PATH=/usr/sbin:/usr/bin:/sbin:/bin "$work/authorities.tar" localhost/authorities
podman build --quiet --network none -t localhost/coreline -f Containerfile --target ready --build-arg BASE=localhost/base \
  --build-arg AUTHORITIES=localhost/authorities "$work/ready"
expect 'BEGIN CERTIFICATE' podman run --rm --entrypoint cat localhost/coreline /etc/ssl/certs/ca-certificates.crt

echo "== a start without the profile, or with a wrong variable, names the cause"
expect 'seccomp.json| ready shards' podman run --rm --timeout 20 localhost/coreline
expect 'KAFKA_NUM_PARTITIONS.*' podman run --rm --timeout 20 -e KAFKA_NUM_PARTITIONS=many localhost/coreline

echo "== one node: variables, the host's shared memory, kill -9, a new container, SIGTERM"
install -d -o 9092 -g 9092 -m 700 /run/coreline-1
settings=(-v /run/coreline-1:/run/coreline -e KAFKA_JOURNAL_MEMORY_DIR=/run/coreline -e KAFKA_LOG_DURABILITY_CLASS=replicated)
single "${settings[@]}" -e KAFKA_NUM_PARTITIONS=5
expect 'Seccomp:.2' podman exec single cat /proc/1/status
pid=$(podman inspect --format '{{.State.Pid}}' single)
send 9092 1 1000
kill -9 "$pid"
expect '^137$' podman wait single
expect 'coreline.*' ls /run/coreline-1
podman rm single >/dev/null
single "${settings[@]}"
has 9092 1000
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
send 19092 1 1000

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
send 29092 1001 2000
has 39092 2000
podman start trial_node1_1
expect '^healthy: 3 brokers.*' podman exec trial_node1_1 coreline cluster health

echo "== new containers on the same volumes"
compose down
compose up -d
expect '^healthy: 3 brokers.*' podman exec trial_node3_1 coreline cluster health
has 19092 2000
echo "all of it worked"
