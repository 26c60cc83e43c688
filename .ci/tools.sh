# shellcheck shell=bash
# What `run`, `system` and `long` share: the environment of the tests, and the installation of tools on Debian.

# A test whose tool is missing fails here instead of being skipped (broker/testkit/src/machine.rs).
export CI="${CI:-true}"
PATH=$PATH:/usr/sbin:/sbin:$PWD/target/seaweedfs/bin:$PWD/target/sshd/usr/sbin:$PWD/target/kdc/usr/sbin:$PWD/target/kdc/usr/bin:$PWD/target/kubernetes/bin

apt_get() {
  local as_root=()
  [ "$(id -u)" -eq 0 ] || as_root=(sudo)
  "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -qq "$@"
}

install_packages() {
  apt_get update
  apt_get install -y --no-install-recommends "$@"
}

# Installs the packages of the commands that are missing. An argument is COMMAND:PACKAGE, or one name for both.
want() {
  local tool missing=()
  for tool in "$@"; do
    command -v "${tool%:*}" >/dev/null || missing+=("${tool#*:}")
  done
  [ ${#missing[@]} -eq 0 ] || install_packages "${missing[@]}"
}

want_compilers() {
  want cc:gcc cc:libc6-dev c++:g++ make
}

want_python() {
  want python3
  python3 -c 'import ensurepip, venv' 2>/dev/null || install_packages python3-venv
}

# Installing openssh-server would make host keys and start a server on port 22. The tests start their own, so it is only unpacked.
want_sshd() {
  want ssh:openssh-client
  if ! command -v sshd >/dev/null; then
    install_packages libwrap0
    mkdir -p target/sshd
    (cd target/sshd && apt-get -qq download openssh-server && dpkg-deb --extract openssh-server_*.deb . && rm openssh-server_*.deb)
  fi
}

# The same for MIT Kerberos, whose packages would start a KDC and write /etc/krb5.conf. kcat needs the SASL module for GSSAPI.
want_kdc() {
  local libraries=(libkadm5srv-mit12 libverto1 libss2 libsasl2-modules-gssapi-mit)
  dpkg -s "${libraries[@]}" >/dev/null 2>&1 || install_packages "${libraries[@]}"
  if ! command -v krb5kdc >/dev/null || ! command -v kadmin.local >/dev/null; then
    apt_get update
    mkdir -p target/kdc
    (cd target/kdc && apt-get -qq download krb5-kdc krb5-admin-server krb5-user && for file in *.deb; do dpkg-deb --extract "$file" .; done && rm ./*.deb)
  fi
}

# All that the system tests use.
want_test_tools() {
  want pkg-config kcat openssl curl strace ip:iproute2 nft:nftables mkfs.ext4:e2fsprogs javac:openjdk-17-jdk-headless mvn:maven \
    go:golang-go node:nodejs npm chromium-headless-shell jq
  want faketime
  want prometheus
  want promtool
  want_sshd
  want_kdc
  # Debian has no SeaweedFS. Without micromamba, put `weed` on the PATH.
  command -v weed >/dev/null || micromamba create -y -q -p "$(readlink -m target/seaweedfs)" -c conda-forge seaweedfs=4.18
  want_python
}

want_containers() {
  want podman runc podman-compose /usr/lib/podman/netavark:netavark /usr/lib/podman/aardvark-dns:aardvark-dns catatonit iptables \
    ip:iproute2 mmdebstrap kcat curl jq openssl
}

# Helm and the control plane of Kubernetes, which Debian does not have.
want_kubernetes() {
  [ -x target/kubernetes/bin/helm ] ||
    micromamba create -y -q -p "$(readlink -m target/kubernetes)" -c conda-forge kubernetes-{helm,server,client} etcd
}

# Prints seconds as MINUTES:SECONDS.
clock() {
  printf '%3d:%02d' $(($1 / 60)) $(($1 % 60))
}
