# shellcheck shell=bash
# What the cases of trial.sh do with the service and ask of it, inside a machine.

settings=/etc/coreline/coreline.toml

# Waits for a condition. The limit of five minutes only ends a hang.
await() {
	local limit=$((SECONDS + 300))
	until "$@"; do
		((SECONDS < limit)) || return
		sleep 2
	done
}

# `set -e` does not apply to a command behind `!`.
fails() {
	! "$@"
}

property() {
	systemctl show --value --property "$1" coreline
}

property_is() { # name, value
	[ "$(property "$1")" = "$2" ]
}

# Whether the service has logged something since its last start.
has_logged() { # pattern, options of journalctl...
	journalctl --sync
	journalctl --output cat --unit coreline --since "$(property ExecMainStartTimestamp)" "${@:2}" | grep -E -- "$1"
}

# Installs the newer package. The process must then be one of the program that it has brought.
install_newer() {
	local before
	before=$(property MainPID)
	apt-get -q install --reinstall -o Dpkg::Options::=--force-confold ./newer.deb
	[ "$(dpkg-query --show --showformat '${Version}' coreline)" = "$(dpkg-deb --field newer.deb Version)" ]
	fails property_is MainPID "$before"
	[ "/proc/$(property MainPID)/exe" -ef /usr/bin/coreline ]
}

add_settings() { # line...
	printf '%s\n' "$@" >>$settings
}
