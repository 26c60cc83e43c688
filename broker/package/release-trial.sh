#!/usr/bin/env bash
# Installs each file of a release outside the checkout and runs a broker from it, as root: broker/package/release-trial.sh FOLDER SYSROOT
#
# SYSROOT is that of the compiler in release.sh, with glibc 2.28. Each file gets a container of its own, with podman's default seccomp profile.
# Ends at the first step that fails.
set -euo pipefail
if [ $# != 2 ] || [ ! -f "$1/SHA256SUMS" ] || [ "$(id -u)" != 0 ]; then sed -n '2,5s/^# \{0,1\}//p' "$0" >&2; exit 2; fi

# shellcheck source=broker/package/trial/podman.sh
. "$(dirname "$(readlink -f "$0")")/trial/podman.sh"
if [ -z "${TRIAL_FOLDER:-}" ]; then
  work=$(mktemp -d /var/tmp/coreline-release-trial.XXXXXX)
  trap 'rm -rf --one-file-system "$work"' EXIT
  cp -r "$1" "$work/dist"
  mmdebstrap --quiet --variant=essential --include=adduser,ca-certificates,procps,rpm bookworm "$work/base.tar"
  TRIAL_FOLDER=$work unshare --net --mount "$0" "$1" "$(readlink -f "$2")"
  exit
fi

sysroot=$2
own_podman "$TRIAL_FOLDER"
trap end_containers EXIT
cd "$work/dist"
sha256sum --check SHA256SUMS

# Arguments of `podman run` that start a broker on 127.0.0.1:9092.
serves() {
  podman run -d --name tried "$@" >/dev/null
  expect '^ready' podman exec tried coreline ready
  send 127.0.0.1:9092 1 1000
  has 127.0.0.1:9092 1000
  for program in coreline coreline-bench coreline-tune; do podman exec tried $program --version; done
  expect 'I/O mode: [a-z]+' podman logs tried
}

installed() { # the command that installs, the command that removes
  serves --network host -v "$work/dist:/dist:ro" localhost/base sh -ec "$1
    exec setpriv --reuid coreline --regid coreline --init-groups coreline serve --config /etc/coreline/coreline.toml"
  podman exec tried sh -ec "$2; test ! -e /usr/bin/coreline; test -d /var/lib/coreline/topics"
  podman rm --force --time 0 tried >/dev/null
}

echo "== the archive, with nothing but glibc 2.28 and libgcc"
mkdir -p "$work"/old/{lib64,opt,tmp,data}
cp -a "$sysroot"/lib64/{ld-*,lib{c,m,dl,rt,pthread}[.-]*so*} "$work/old/lib64"
cp -L "$sysroot/../../lib/libgcc_s.so.1" "$work/old/lib64"
ln -s lib64 "$work/old/lib"
tar -xf coreline-*-linux-*.tar.gz -C "$work/old/opt" --strip-components 1
tar -C "$work/old" -c . | podman import --quiet --change ENV=PATH=/opt/bin - localhost/old >/dev/null
expect 'stable release version 2\.28' podman run --rm localhost/old /lib64/libc.so.6
serves --network host -v old:/data localhost/old coreline serve --data-dir /data
podman exec tried coreline-bench run latency -b 127.0.0.1:9092 --yes --duration 1 --warmup 0 --rate 100 --quiet >/dev/null || [ $? = 1 ]
podman rm --force --time 0 tried >/dev/null

import_base
echo "== the Debian package"
installed 'dpkg --install /dist/*.deb' 'dpkg --purge coreline'

echo "== the RPM"
# Debian's rpm knows none of the packages that are installed.
installed 'rpm --install --nodeps /dist/*.rpm; rpm --verify --nodeps coreline' 'rpm --erase coreline'

echo "== the image"
podman load --quiet --input coreline-*-image-*.tar.xz
serves -p 127.0.0.1:9092:9092 localhost/coreline
echo "all of it worked"
