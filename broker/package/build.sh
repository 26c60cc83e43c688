#!/usr/bin/env bash
# Builds the Debian package of coreline, coreline-bench and coreline-tune: broker/package/build.sh, then apt install ./target/debian/coreline_*.deb
#
# It needs Rust, a C compiler and what every Debian has. Why not cargo-deb: it would have to be installed first, and the configuration file, the man pages
# and the completions are made by the programs, between building and packing.
#   --programs DIR   take the programs from there instead of building them; without Rust, also the two license files that a build leaves beside them
#   --out DIR        where the package goes [default: target/debian]
#   --revision R     behind the version [default: the time of the commit, so that a later one is an upgrade]
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$here/../.."

programs='' built='' out=target/debian revision=''
while [ $# -gt 0 ]; do
	case "$1 ${2:+x}" in
	"--programs x") programs=$2 ;;
	"--out x") out=$2 ;;
	"--revision x") revision=$2 ;;
	*) sed -n '2,8s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
	esac
	shift 2
done
[ -n "$revision" ] || revision=$(TZ=UTC git log -1 --format=%cd --date=format-local:%Y%m%d.%H%M 2>/dev/null || echo 1)
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}

if [ -z "$programs" ]; then
	${CARGO:-cargo} build --release --locked -p coreline-broker -p coreline-bench -p coreline-tuning
	programs=${CARGO_TARGET_DIR:-target}/release built=yes
fi

root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
put() { install -D -m "$1" "$2" "$root/$3"; }

for program in coreline coreline-bench coreline-tune; do
	put 755 "$programs/$program" "usr/bin/$program"
	# Names of functions stay, for the text of a panic.
	strip --strip-debug "$root/usr/bin/$program"
	"$programs/$program" man "$root/usr/share/man/man1"
	for shell in bash:bash-completion/completions/$program zsh:zsh/vendor-completions/_$program fish:fish/vendor_completions.d/$program.fish; do
		"$programs/$program" completions "${shell%%:*}" | put 644 /dev/stdin "usr/share/${shell#*:}"
	done
done
gzip -9n "$root"/usr/share/man/man1/*
put 644 "$here/seccomp.json" usr/share/coreline/seccomp.json
put 644 "$here/monitoring/alerts.yml" usr/share/coreline/alerts.yml
put 644 "$here/monitoring/dashboard.json" usr/share/coreline/dashboard.json
put 644 "$here/coreline.service" usr/lib/systemd/system/coreline.service
put 755 "$here/coreline-mounts" usr/lib/systemd/system-generators/coreline-mounts
put 644 "$here/coreline-watch.service" usr/lib/systemd/system/coreline-watch.service
put 644 "$here/coreline-watch.default" etc/default/coreline-watch
put 644 "$here/coreline-standby.service" usr/lib/systemd/system/coreline-standby.service
put 644 "$here/coreline-standby.default" etc/default/coreline-standby
put 644 "$here/coreline.rules" usr/lib/udev/rules.d/60-coreline.rules
"$programs/coreline" config --example --data-dir /var/lib/coreline | put 644 /dev/stdin etc/coreline/coreline.toml
put 644 "$here/copyright" usr/share/doc/coreline/copyright
# The pages keep their paths, so that the links between them work.
for page in README.md LICENSE bench-harness/{,*/}*.md {broker,broker/examples,broker/tests/clients,storage,tuning,wire}/README.md broker/docs/*/*.{md,png} \
	storage/FORMAT.md broker/package/helm/values.yaml bench-harness/{baseline,schema}/*.json bench-harness/{*.png,baseline/*.svg} broker/examples/*/*.py; do
	put 644 "$page" "usr/share/doc/coreline/$page"
done
if command -v rustc >/dev/null; then
	gzip -9n <"$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html" | put 644 /dev/stdin usr/share/doc/coreline/rust-library.html.gz
	"$here/notices.sh" | gzip -9n | put 644 /dev/stdin usr/share/doc/coreline/notices.gz
	[ -z "$built" ] || cp "$root"/usr/share/doc/coreline/{rust-library.html,notices}.gz "$programs"
else
	for file in {rust-library.html,notices}.gz; do
		[ -s "$programs/$file" ] || { echo "build.sh: $programs has no $file; copy it from where build.sh built the programs, or install Rust" >&2; exit 1; }
		put 644 "$programs/$file" "usr/share/doc/coreline/$file"
	done
fi

# The newest version of the C library that a symbol asks for.
libc=$(objdump -T "$root"/usr/bin/* | grep -oE 'GLIBC_[0-9.]+' | cut -d_ -f2 | sort -uV | tail -1)
version=$("$programs/coreline" --version | cut -d' ' -f2)-$revision
mkdir "$root/DEBIAN"
cat >"$root/DEBIAN/control" <<CONTROL
Package: coreline
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: The Coreline authors <coreline@localhost>
Section: net
Priority: optional
Installed-Size: $(du -sk "$root" | cut -f1)
Depends: libc6 (>= $libc), libgcc-s1, adduser, ca-certificates, init-system-helpers, procps
Suggests: libgssapi-krb5-2
Description: broker that speaks the Kafka protocol
 Coreline keeps records for clients of the Kafka protocol, on one pinned shard per
 CPU core, with io_uring or epoll. This package has the broker with its
 command line (coreline), the load tester (coreline-bench), the host tuner
 (coreline-tune) and a service.
CONTROL
printf '%s\n' /etc/coreline/coreline.toml /etc/default/coreline-watch /etc/default/coreline-standby >"$root/DEBIAN/conffiles"
install -m 755 "$here/preinst" "$here/postinst" "$here/prerm" "$here/postrm" "$root/DEBIAN"
(cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
find "$root" -newermt "@$SOURCE_DATE_EPOCH" -exec touch --no-dereference --date="@$SOURCE_DATE_EPOCH" {} +

mkdir -p "$out"
dpkg-deb --root-owner-group -Zxz --build "$root" "$out/coreline_${version}_$(dpkg --print-architecture).deb"
