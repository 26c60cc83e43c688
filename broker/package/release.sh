#!/usr/bin/env bash
# Makes a release of the checked-out commit and tries it, as root on Debian: broker/package/release.sh [STEP...]
#
# target/dist gets an archive, the Debian package, an RPM, the image, the Helm chart and SHA256SUMS. Nothing is published.
# Without arguments all steps run, in this order. Each installs what it needs, from Debian and conda-forge (by micromamba).
#   programs   builds the three programs for glibc 2.28
#   packages   packs them
#   trial      installs each file outside the checkout, and runs a broker from it
# shellcheck disable=SC2317,SC2329 # The steps are called by their names.
set -euo pipefail
cd "$(dirname "$0")/../.."
. .ci/tools.sh
. broker/package/trial/podman.sh

GLIBC=2.28
here=$PWD/broker/package
tools=$(readlink -m target/release-tools)
compiler=$tools/glibc-$GLIBC
built=$(readlink -m target/portable)
programs=$built/release
dist=$(readlink -m target/dist)
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
machine=$(uname -m)

fail() {
  echo "release.sh: $*" >&2
  exit 1
}

step_programs() {
  if [ ! -d "$compiler" ]; then
    command -v micromamba >/dev/null || fail "the compiler for glibc $GLIBC comes from conda-forge: install micromamba"
    local platform=linux-${machine/x86_64/64}
    micromamba create -y -q -p "$compiler" -c conda-forge "gcc_impl_$platform=13" "gxx_impl_$platform=13" "sysroot_$platform=$GLIBC"
  fi
  # This compiler would have the programs look for libraries in its own folder.
  sed -i "s|-rpath $compiler/lib||" "$compiler"/lib/gcc/*/*/specs
  local prefix=$compiler/bin/$machine-conda-linux-gnu linker needed
  linker=CARGO_TARGET_$(rustc --print host-tuple | tr 'a-z.-' 'A-Z__')_LINKER
  env "$linker=$prefix-gcc" CC="$prefix-gcc" CXX="$prefix-g++" AR="$prefix-ar" CORELINE_COMMIT="$(git rev-parse --short=8 HEAD)" \
    cargo build --release --locked --target-dir "$built" -p coreline-broker -p coreline-bench -p coreline-tuning
  needed=$(objdump -p "$programs"/coreline{,-bench,-tune} | grep -oE 'GLIBC_[0-9.]+|R(UN)?PATH' | sort -uV | tail -1)
  [ "$(printf '%s\n' "$needed" GLIBC_$GLIBC | sort -V | tail -1)" = GLIBC_$GLIBC ] || fail "the programs need $needed"
}

step_packages() {
  want rpmbuild:rpm xz:xz-utils
  want_containers
  want_kubernetes
  local work name=coreline-$version
  work=$(mktemp -d /var/tmp/coreline-release.XXXXXX)
  # shellcheck disable=SC2064 # The variable is local.
  trap "rm -rf --one-file-system '$work'" EXIT
  SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
  export SOURCE_DATE_EPOCH
  rm -rf "$dist"
  "$here/build.sh" --programs "$programs" --out "$dist" --revision 1
  # All other files are made from the package, so that they have the same bytes.
  dpkg-deb --extract "$dist"/*.deb "$work/files"

  mkdir "$work/$name"
  cp -a "$work"/files/usr/{bin,share} "$work/$name"
  tar -C "$work" --sort=name --owner=0 --group=0 --mtime="@$SOURCE_DATE_EPOCH" -czf "$dist/$name-linux-$machine.tar.gz" "$name"

  rpmbuild --quiet -bb --define "_topdir $work/rpm" --define "coreline_version $version" --define "coreline_files $work/files" "$here/coreline.spec"
  cp "$work"/rpm/RPMS/*/*.rpm "$dist"

  prepare_image "$work" "$dist"/*.deb
  # shellcheck disable=SC2016 # The inner shell expands them.
  unshare --net --mount bash -ec '. "$1/trial/podman.sh"; own_podman "$2"; build_image; podman tag localhost/coreline "$3"
    podman save -q -m "$3" localhost/coreline' \
    image "$here" "$work" "localhost/coreline:$version" | xz -2 >"$dist/$name-image-$machine.tar.xz"

  helm package --version "$version" --app-version "$version" --destination "$dist" "$here/helm" >/dev/null
  (cd "$dist" && sha256sum -- * >"$work/sums" && mv "$work/sums" SHA256SUMS && ls -l)
}

step_trial() {
  want_containers
  want rpm
  "$here/release-trial.sh" "$dist" "$compiler/$machine-conda-linux-gnu/sysroot"
}

[ $# -gt 0 ] || set -- programs packages trial
for step in "$@"; do
  declare -F "step_$step" >/dev/null || { sed -n '2,8s/^# \{0,1\}//p' "$0" >&2; exit 2; }
done
[ "$(id -u)" = 0 ] || fail "the image and the trials need root"
[ -z "$(git status --porcelain)" ] || fail "a release is one commit: commit or remove your changes first"
want_compilers
want objdump:binutils
for step in "$@"; do
  echo "==== $step"
  "step_$step"
done
