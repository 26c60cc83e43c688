#!/bin/bash
# Runs the tests of kernel TLS in an emulated machine, for hosts whose own kernel has no TLS. It has no network and changes nothing here.
#
#   broker/tests/kernel_tls/run.sh [KERNEL.deb ...]
#
# The packages are those of one Debian kernel for amd64; by default this release's linux-image-cloud-amd64 is downloaded.
# It needs the packages qemu-system-x86, busybox-static, kmod, cpio, xz-utils and e2fsprogs, and takes some minutes.
# FILTER (kernel_tls) chooses other tests of broker/tests/node/security/ that need no program but openssl,
# and SECONDS_MAX (1800) ends a hang.
# Those of a cluster need CORELINE_INTEROP_BINARY, the absolute path of an optimized broker.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
if [ $# = 0 ]; then
  (cd "$work" && apt-get -qq download "$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends: linux-image/ { print $2; exit }')")
  set -- "$work"/*.deb
fi
for package in "$@"; do dpkg-deb -x "$package" "$work/kernel"; done
cd "$(dirname "$0")/../../.."

cargo test --workspace --no-run --lib --test node --message-format json-render-diagnostics >"$work/built"
built() { grep "\"name\":\"$1\"" "$work/built" | sed -n 's/.*"executable":"\([^"]*\)".*/\1/p' | grep "$2"; }
unit=$(built coreline_dataplane /deps/) security=$(built node /deps/) coreline=$(built coreline '/coreline$')

# Programs keep their paths, which the tests know.
root=$work/root modules=$(dirname "$(find "$work/kernel" -name modules.order)")
mkdir -p "$root"/{bin,sbin,dev,proc,sys,tmp,etc/ssl,usr/lib/ssl,lib/modules/"${modules##*/}"}
programs=("$unit" "$security" "$coreline" "$(command -v openssl)" "$(command -v date)")
mapfile -t libraries < <(ldd "${programs[@]}" | grep -o '[[:space:]]/[^ ]*' | cut -c2- | sort -u)
cp -L --parents "${programs[@]}" /usr/lib/ssl/openssl.cnf "${libraries[@]}" "$root"
[ -z "${CORELINE_INTEROP_BINARY:-}" ] || cp "$CORELINE_INTEROP_BINARY" "$root$coreline"
strip "$root"{"$unit","$security","$coreline"}
cp "$(command -v busybox)" "$root/bin"
(cd "$modules" && find . -type f | grep -E 'modules\.|/crypto/|/lib/|/tls/|virtio' | cpio --quiet -pd "$root/lib/modules/${modules##*/}")
find "$root/lib/modules" -name '*.xz' -exec unxz {} +
depmod -b "$root" "${modules##*/}" 2>/dev/null
cat >"$root/init" <<END
#!/bin/busybox sh
/bin/busybox --install -s /bin && ln -s /bin/busybox /sbin/modprobe
export PATH=/usr/bin:/bin TMPDIR=/disk CORELINE_TIME_FACTOR=5
mount -t devtmpfs dev /dev && mount -t proc proc /proc && mount -t sysfs sys /sys && ip link set lo up
echo 127.0.0.1 localhost >/etc/hosts
modprobe virtio_pci; modprobe virtio_blk; modprobe aesni-intel
mkdir /disk && mount /dev/vda /disk
uname -r && modprobe tls && "$unit" --nocapture offload_tests && "$security" --nocapture --test-threads 1 ${FILTER:-kernel_tls} && echo ALL PASSED
poweroff -f
END
chmod +x "$root/init"
(cd "$root" && find . | cpio --quiet -o -H newc) >"$work/initrd"
truncate -s 4G "$work/disk" && mkfs.ext4 -q "$work/disk"

# With a thread for each processor, QEMU can crash a kernel that patches its own code, as it does when it loads a module.
timeout "${SECONDS_MAX:-1800}" qemu-system-x86_64 -accel tcg,thread=single -cpu Westmere -smp 2 -m 3G -display none -serial stdio -no-reboot -nic none \
  -kernel "$(find "$work/kernel" -name 'vmlinuz*' -type f)" -initrd "$work/initrd" -append 'console=ttyS0 quiet panic=-1 mitigations=off' \
  -drive "file=$work/disk,format=raw,if=virtio,cache=unsafe" </dev/null | tr -d '\r' | tee "$work/console"
grep -q '^ALL PASSED' "$work/console" && ! grep -q 'SKIPPED' "$work/console"
