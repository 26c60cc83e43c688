# shellcheck shell=bash
# The cases of trial.sh for three nodes that have followed secured-cluster.md. They run inside the machines; the clients are on n1.

# Emulated machines that share a few cores stand still for seconds.
lengthen_timeouts() {
	add_settings 'cluster.election.timeout.ms = 1200' 'broker.session.timeout.ms = 60000' 'broker.heartbeat.interval.ms = 3000' \
		'replica.lag.time.max.ms = 120000'
}

# The user `shop` writes 1, 2, 3 and so on, one number a second, while the file `trickle` exists.
start_trickle() {
	local shop=(-X sasl.username=shop -X sasl.password.location=shop.password)
	touch trickle
	(
		set +ex
		for ((number = 1; ; number++)); do
			echo $number
			sleep 1
			[ -e trickle ] || { echo $number >sent && break; }
		done | coreline produce orders "${shop[@]}" -X acks=all --timeout 15m
		echo $? >producer.exit
	) &>producer.log &
	goes_on
}

# A record that is written from now on arrives.
goes_on() {
	timeout 600 coreline consume orders -o end -n 1 --timeout 5m || { cat producer.log && return 1; }
}

# Steps 2 and 3 of the rolling upgrade in releases.md.
upgrade_node() {
	# shellcheck disable=SC2154 # It is of service.sh.
	runuser -u coreline -- coreline config --config "$settings" >/dev/null
	install_newer
	systemctl start coreline
}

after_a_node() {
	coreline cluster health --wait=10m
	goes_on
}

read_trickle() {
	rm trickle
	await test -s producer.exit
	cat producer.log
	[ "$(<producer.exit)" = 0 ]
	diff <(seq "$(<sent)") <(coreline consume orders -e --timeout 5m | sort -n)
	echo "each of $(<sent) records is there once"
}

has_not_crashed() {
	property_is ActiveState active
	journalctl --no-pager --unit coreline --output cat >journal
	cat journal
	fails grep -E 'panicked|DAMAGE|not clean|Failed with result' journal
}
