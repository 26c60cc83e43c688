# shellcheck shell=bash
# What a host has around the commands of `secured-cluster.md`: stand-ins for apt, systemd and the service's user, and a company's authority.
# The current directory is the host's root, and HOST is its loopback address.

hostname() { echo "$HOST"; }
runuser() { "${@:4}"; }
install() { command install "${@/#coreline/$(id -g)}"; }

# What the package leaves: its configuration, and a broker that runs alone.
apt() {
	mkdir -p {etc,var/lib,var/log}/coreline
	coreline config --example --data-dir "$PWD/var/lib/coreline" >etc/coreline/coreline.toml
	start --listen "$HOST:9092"
	logged ' ready'
}

systemctl() {
	[ "$*" = 'restart coreline' ]
	stop
	start
	logged 'caught up with the cluster'
}

start() {
	: >log
	coreline serve --config etc/coreline/coreline.toml --shards 1 --admin-listen 127.0.0.1:0 --set broker.session.timeout.ms=20000 "$@" >>log 2>&1 &
	echo $! >pid
}

runs() { [ -e "/proc/$(<pid)/cwd" ]; }

stop() {
	kill "$(<pid)"
	while runs; do sleep 0.05; done
	flock var/lib/coreline/lock true
}

logged() {
	until grep -q "$1" log; do
		runs
		sleep 0.05
	done
}

# request FILE CN [OPTION...]
request() { openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$1.key" -out "$1.csr" -subj "/CN=$2" "${@:3}"; }

# A root and an intermediate authority in the parent directory.
authority() {
	request ../root root -x509 -out ../root.crt
	request ../issuing issuing -x509 -out ../issuing.crt -CA ../root.crt -CAkey ../root.key
}

# Step 4: sign [PURPOSE]
sign() {
	openssl x509 -req -in node.csr -out node.crt -CA ../issuing.crt -CAkey ../issuing.key -copy_extensions copy \
		-extfile <(echo "extendedKeyUsage=${1:-serverAuth}")
	cat ../issuing.crt >>node.crt
	cp ../root.crt ca.pem
}
