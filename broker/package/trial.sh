#!/usr/bin/env bash
# Tries a package in a fresh Debian (debootstrap, as root): broker/package/trial.sh PACKAGE [OLDER]
#
# Installs OLDER (or PACKAGE), starts it as the unit does, produces and consumes a record, upgrades to PACKAGE, finds the record again, reloads, removes and
# purges, and finds the data kept. Prints each command; ends at the first that fails. No systemd runs in the root: systemd-analyze checks the unit, and
# its command, user, folder and limits are taken from it. BASE=FOLDER takes a fresh root that is there already.
set -euo pipefail
[ $# -ge 1 ] && [ "$(id -u)" = 0 ] || { sed -n '2,8s/^# \{0,1\}//p' "$0" >&2; exit 2; }
new=$(realpath "$1") old=$(realpath "${2:-$1}")
mirror=${MIRROR:-http://deb.debian.org/debian} suite=${SUITE:-bookworm}

root=$(mktemp -d /var/tmp/coreline-trial.XXXXXX)
# The service is another user.
chmod 755 "$root"
pid=
end() {
	[ -z "$pid" ] || { kill "$pid" && wait "$pid"; } 2>/dev/null || true
	umount "$root/proc" "$root/sys" 2>/dev/null || true
	rm -rf --one-file-system "$root"
}
trap end EXIT

say() { printf '\n$ %s\n' "$*"; }
run() { say "$@"; chroot "$root" /usr/bin/env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 "$@"; }
of_unit() { sed -n "s/^$1=//p" "$root/usr/lib/systemd/system/coreline.service"; }

start() {
	local command limit
	read -ra command <<<"$(of_unit ExecStart)"
	say "as $(of_unit User), in $(of_unit WorkingDirectory): ${command[*]}"
	: >"$root/log"
	(
		for limit in memlock nofile rtprio; do
			wanted=$(of_unit "Limit${limit^^}")
			prlimit --pid $BASHPID "--$limit=${wanted/infinity/unlimited}" 2>/dev/null || echo "(this host does not grant $limit=$wanted)"
		done
		# A service leads a session of its own.
		exec setsid chroot "$root" /usr/bin/env -i -C "$(of_unit WorkingDirectory)" PATH=/usr/bin:/bin \
			setpriv --reuid="$(of_unit User)" --regid="$(of_unit Group)" --clear-groups --no-new-privs --bounding-set=-all "${command[@]}" 2>>"$root/log"
	) &
	pid=$!
	for _ in $(seq 300); do
		! grep -q ' ready' "$root/log" || break
		kill -0 "$pid" 2>/dev/null || break
		sleep 0.1
	done
	cat "$root/log"
	grep -q ' ready' "$root/log"
}

stop() {
	say "kill -TERM"
	kill -TERM "$pid"
	wait "$pid"
	pid=
	tail -1 "$root/log"
}

expect() { # text, command...
	local said
	said=$(run "${@:2}")
	echo "$said"
	grep -qF -- "$1" <<<"$said" || { echo "expected: $1" >&2; exit 1; }
}

echo "== a fresh $suite"
if [ -n "${BASE:-}" ]; then
	cp -a "$BASE/." "$root"
else
	debootstrap --variant=minbase --include=systemd,procps,man-db "$suite" "$root" "$mirror" >"$root.log" 2>&1 || { tail "$root.log"; exit 1; }
	rm -f "$root.log"
fi
mount -t proc proc "$root/proc"
mount -t sysfs -o ro sysfs "$root/sys"
echo "127.0.0.1 localhost" >"$root/etc/hosts"
cp "$old" "$root/old.deb"
cp "$new" "$root/new.deb"

echo "== installed"
run apt-get install -qq --no-install-recommends /old.deb
run dpkg -L coreline | grep -vE '/man1/|/$' | head -40
run test -s /etc/ssl/certs/ca-certificates.crt
run id coreline
run ls -ld /var/lib/coreline
run systemd-analyze verify coreline.service
run systemd-analyze security --offline=true --no-pager coreline.service | tail -1

echo "== started, a record produced and consumed"
start
run coreline topic create payments -p 2 -c retention.ms=-1
run coreline produce payments -k alice -v '10 from the older package'
expect '10 from the older package' coreline consume payments -e

echo "== upgraded while it runs"
sed -i 's/^#message.max.bytes.*/message.max.bytes = 2000000/' "$root/etc/coreline/coreline.toml"
run apt-get install -qq --no-install-recommends --reinstall --allow-downgrades -o Dpkg::Options::=--force-confold /new.deb
expect 'message.max.bytes = 2000000' grep '^message.max.bytes' /etc/coreline/coreline.toml
expect root:coreline:640 stat -c %U:%G:%a /etc/coreline/coreline.toml
run ls /usr/share/doc/coreline/{broker/README.md,broker/docs/operate/security.md,notices.gz,rust-library.html.gz}
stop
start
expect '10 from the older package' coreline consume payments -e
run coreline produce payments -k bob -v '20 from the newer package'

echo "== reloaded"
sed -i 's/^message.max.bytes.*/message.max.bytes = 3000000/; s/^#num.partitions.*/num.partitions = 3/' "$root/etc/coreline/coreline.toml"
say "kill -HUP"
kill -HUP "$pid"
for _ in $(seq 50); do ! grep -q 'message.max.bytes: 2000000 -> 3000000' "$root/log" || break; sleep 0.1; done
grep 'configuration reloaded' "$root/log"
expect 3000000 coreline config get broker 1 message.max.bytes
stop

echo "== removed and purged, the data kept"
run apt-get remove -qq coreline
[ ! -e "$root/usr/bin/coreline" ] && [ -e "$root/etc/coreline/coreline.toml" ]
run apt-get purge -qq coreline
[ ! -e "$root/etc/coreline" ]
run ls -l /var/lib/coreline

echo "== installed again"
run apt-get install -qq --no-install-recommends /new.deb
start
expect '20 from the newer package' coreline consume payments -e
stop
echo
echo "all of it worked"
