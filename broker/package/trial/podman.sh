# shellcheck shell=bash
# What the release and the trials of containers share: a podman of their own, the image, and waiting for a command's answer.

# Call in new namespaces for network and mounts. Images, volumes and networks are then in the given folder, and nowhere else.
own_podman() {
  work=$1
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
}

# Fills a new folder with what `build_image` needs: a program or a package, and a base from Debian's packages or from $BASE.
prepare_image() { # folder, program or package
  case $2 in *.deb) install -D "$2" "$1/ready/coreline_0.deb" ;; *) install -D "$2" "$1/ready/coreline" ;; esac
  if [ -n "${BASE:-}" ]; then
    cp "$BASE" "$1/base.tar"
  else
    mmdebstrap --quiet --variant=essential --include=ca-certificates bookworm "$1/base.tar"
  fi
}

# Runs the calling script again in new namespaces, with a temporary folder for `build_image`. It returns only there.
begin_trial() { # program or package
  if [ -z "${TRIAL_FOLDER:-}" ]; then
    work=$(mktemp -d /var/tmp/coreline-containers.XXXXXX)
    trap 'rm -rf --one-file-system "$work"' EXIT
    prepare_image "$work" "$1"
    TRIAL_FOLDER=$work unshare --net --mount "$0" "$1"
    exit
  fi
  own_podman "$TRIAL_FOLDER"
}

import_base() {
  podman import --quiet --change ENV=PATH=/usr/sbin:/usr/bin:/sbin:/bin "$work/base.tar" localhost/base >/dev/null
}

# Builds localhost/coreline.
build_image() {
  import_base
  podman build --quiet --network none -t localhost/coreline -f "$(dirname "${BASH_SOURCE[0]}")/../Containerfile" --target ready \
    --build-arg BASE=localhost/base "$work/ready" >/dev/null
}

# For `trap end_containers EXIT`. Only this trial's containers are in its storage.
end_containers() {
  [ $? = 0 ] || for name in $(podman ps --all --format '{{.Names}}'); do echo "-- $name"; podman logs --tail 20 "$name"; done
  podman pod rm --all --force --time 0 >/dev/null
  podman rm --all --force --time 0 >/dev/null
}

expect() { # pattern, command...: repeats the command for up to a minute
  local said limit=$((SECONDS + 60))
  until said=$("${@:2}" 2>&1 || true); grep -m1 -oE -- "$1" <<<"$said"; do
    [ $SECONDS -lt $limit ] || { printf '%s\n%s\nexpected: %s\n' "${*:2}" "$said" "$1" >&2; exit 1; }
    sleep 1
  done
}

send() { # address, first number, last number
  seq "$2" "$3" | timeout 90 kcat -b "$1" -P -t numbers -X enable.idempotence=true -X sticky.partitioning.linger.ms=0
}

has() { # address, count
  timeout 60 kcat -b "$1" -C -t numbers -e -q | sort -n | cmp - <(seq "$2")
  echo "$2 records, each once"
}
