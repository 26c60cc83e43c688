#!/bin/bash
# Checks that two capped loop devices take at least 1.8 times the records of one. Needs root, and about 1 GB in /dev/shm.
#
# Usage: two-disks.sh CORELINE CORELINE_BENCH [MB/S OF EACH DEVICE] [PRODUCERS]
# With many producers on slow devices, the memory for unwritten records is still filling after the warm-up, and counts as rate.
set -euo pipefail
coreline=$1 bench=$2 cap=$((${3:-20} * 1000000)) producers=${4:-8}
work=$(mktemp -d -p /dev/shm) broker='' devices=()
group=/sys/fs/cgroup/coreline-two-disks-$$
[ ! -d /sys/fs/cgroup/blkio ] || group=/sys/fs/cgroup/blkio/${group##*/}

release() {
  if [ -n "$broker" ]; then
    kill "$broker" || true
    wait "$broker" || true
  fi
  for device in "${devices[@]}"; do
    umount --lazy "$device" || true
    losetup -d "$device"
  done
  [ ! -d "$group" ] || rmdir "$group"
  rm -f "$work"/*.image
  broker='' devices=()
}
trap 'release; rm -rf "$work"' EXIT

# Sets `rate` to the records per second with so many disks.
measure() {
  local dirs=() device number disk
  mkdir "$group"
  for disk in $(seq "$1"); do
    truncate -s 8G "$work/$disk.image"
    device=$(losetup --find --show "$work/$disk.image")
    devices+=("$device")
    mkfs.ext4 -q "$device"
    mkdir -p "$work/$disk"
    mount -o noinit_itable "$device" "$work/$disk"
    number=$(cat "/sys/block/${device##*/}/dev")
    if [ -e "$group/io.max" ]; then
      echo "$number wbps=$cap" >"$group/io.max"
    else
      echo "$number $cap" >"$group/blkio.throttle.write_bps_device"
    fi
    dirs+=(--data-dir "$work/$disk")
  done
  : >"$work/log"
  # Small journal files, so that a capped device has written the first ones soon.
  (
    echo "$BASHPID" >"$group/cgroup.procs"
    exec "$coreline" serve "${dirs[@]}" --shards 1 --listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --console-listen off \
      --set journal.file.bytes=8388608 2>"$work/log"
  ) &
  broker=$!
  until grep -q ' ready' "$work/log"; do
    kill -0 "$broker" || { cat "$work/log"; exit 2; }
    sleep 0.2
  done
  "$bench" run produce-only --target "$(grep -oPm1 'listening on \K\S+' "$work/log")" --set "producers.count=$producers" --warmup 6 --duration 12 --may-fill-disk --no-probe -q --json "$work/result" >/dev/null
  rate=$(python3 -c 'import json, sys; m = json.load(sys.stdin)["measured"]; print(int(m["counts"]["acked"] / m["seconds"]))' <"$work/result")
  release
}

measure 1
one=$rate
measure 2
echo "records per second: $one on one disk, $rate on two: $((100 * rate / one)) %"
((10 * rate >= 18 * one))
