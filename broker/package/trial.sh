#!/usr/bin/env bash
# Tries a package under systemd, in emulated machines with a fresh Debian (as root): broker/package/trial.sh PACKAGE [OLDER]
#
# One machine goes through the life of the service. Three follow secured-cluster.md, and are upgraded while a producer writes. Both begin with
# OLDER, by default PACKAGE under a lower version. It needs debootstrap, qemu-system-x86 7.2, e2fsprogs and openssl, and prints a line per case.
#   ONLY            one-host or cluster
#   SUITE, MIRROR   the release of Debian [default: bookworm], and its source
#   BASE            a folder that keeps that Debian for later runs
#   ACCEL           tcg, where a machine hangs under nested KVM
#   LOGS            a folder for each case's commands, output and journal [default: target/package-trial]
set -euo pipefail
if [ $# -lt 1 ] || [ "$(id -u)" != 0 ]; then sed -n '2,10s/^# \{0,1\}//p' "$0" >&2; exit 2; fi
here=$(cd "$(dirname "$0")" && pwd)
logs=${LOGS:-$here/../../target/package-trial} page=$here/../docs/operate/secured-cluster.md failures=0
mkdir -p "$logs"
work=$(mktemp -d /var/tmp/coreline-trial.XXXXXX)
# shellcheck source=broker/package/trial/machines.sh
. "$here/trial/machines.sh"
trap 'power_off "${!emulator[@]}"; rm -rf --one-file-system "$work"' EXIT

# Packs a package again, with the compression that takes apt the least time under emulation.
repack() { # package, end of its version, new file
	dpkg-deb --raw-extract "$1" "$work/unpacked"
	sed -i "/^Version: /s/\$/$2/" "$work/unpacked/DEBIAN/control"
	dpkg-deb -Zzstd -z1 --build "$work/unpacked" "$3" >/dev/null
	rm -r "$work/unpacked"
}

# Runs a case and prints its verdict. After a failure, the journals of the machines follow in its log.
check() { # name, command...
	local log=$logs/$1.log began=$SECONDS name
	if "${@:2}" >"$log" 2>&1; then
		echo "ok      $1 ($((SECONDS - began)) s)"
	else
		echo "FAILED  $1: see $log"
		failures=$((failures + 1))
		for name in "${!emulator[@]}"; do on "$name" 'journalctl --boot --no-pager --lines 200' >>"$log" || true; done
		return 1
	fi
}

# At the same time, because a node's start waits for the others.
on_each() { # commands
	local name pid pids=() status=0
	for name in n1 n2 n3; do
		(on $name "$1" | sed -u "s/^/$name: /") &
		pids+=($!)
	done
	for pid in "${pids[@]}"; do wait "$pid" || status=1; done
	return $status
}

one_host() {
	local name
	new_disks n1
	power_on n1
	check installation on n1 installation || return 0
	for name in upgrade watcher standby reload refused_starts kill_9 removal missing_disks; do
		check $name on n1 $name || true
	done
	check boot_without_other_nodes boot_without_other_nodes || return 0
	check upgrade_without_other_nodes on n1 upgrade_without_other_nodes || true
}

boot_without_other_nodes() {
	on n1 before_the_boot && reboot_machine n1 && on n1 after_the_boot
}

# The commands of a step of the manual, as they stand there.
follow() { # number
	local step commands
	step=$(awk -v number="**$1." '/^\*\*[0-9]/ { is_it = $1 == number } is_it' "$page")
	commands=$(awk '/^```/ { is_code = !is_code; next } is_code' <<<"$step")
	case $step in
	*'```sh each-host'*) on_each "$commands" ;;
	*'```sh one-host'*) on n1 "$commands" ;;
	*) echo "step $1 of $page has no commands" && return 1 ;;
	esac
}

# Step 4, which the manual leaves to the operator's authority.
sign_requests() {
	local name request certificate
	openssl req -x509 -newkey rsa:2048 -nodes -subj '/CN=Trial authority' -keyout "$work/ca.key" -out "$work/ca.pem" || return
	for name in n1 n2 n3; do
		# Not through a pipe: openssl would close it before the machine's last line is read.
		request=$(on $name 'cat node.csr') || return
		certificate=$(openssl x509 -req -CA "$work/ca.pem" -CAkey "$work/ca.key" -copy_extensions copy <<<"$request") || return
		on $name "echo '$certificate' >node.crt; echo '$(<"$work/ca.pem")' >ca.pem" || return
	done
}

ten_steps() {
	follow 2 && follow 3 && sign_requests && follow 5 && follow 6 && on_each lengthen_timeouts && follow 7 && follow 8 && follow 9 && follow 10
}

upgrade_node() { # machine
	on "$1" upgrade_node && on n1 after_a_node
}

cluster() {
	local name
	for name in n1 n2 n3; do
		new_disks $name
		power_on $name
	done
	check secured_cluster ten_steps && check trickle on n1 start_trickle || return 0
	for name in n1 n2 n3; do
		check upgrade_of_$name upgrade_node $name || return 0
	done
	check no_record_is_lost on n1 read_trickle || true
	check no_node_has_crashed on_each has_not_crashed || true
}

case ${ONLY:-} in '' | one-host | cluster) ;; *) echo "trial.sh: ONLY is one-host or cluster" >&2 && exit 2 ;; esac
mkdir "$work/files"
repack "$1" '' "$work/files/newer.deb"
if [ $# -ge 2 ]; then repack "$2" '' "$work/files/coreline_older.deb"; else repack "$1" '~older' "$work/files/coreline_older.deb"; fi
install_debian "${BASE:-$work/debian}"
make_image "${BASE:-$work/debian}" "$work/files"

[ "${ONLY:-}" = cluster ] || one_host
power_off "${!emulator[@]}"
[ "${ONLY:-}" = one-host ] || cluster
if [ $failures = 0 ]; then echo "all of it worked"; else echo "$failures failed" && exit 1; fi
