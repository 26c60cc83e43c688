# shellcheck shell=bash
# The cases of trial.sh for a single host, in their order. They run inside the machine, and share the topic `payments`.
# shellcheck disable=SC2154 # `settings` is of service.sh.

drop_in() { # line...
	printf '%s\n' "$@" | install -D -m 644 /dev/stdin /etc/systemd/system/coreline.service.d/override.conf
	systemctl daemon-reload
}

configure() { # log.dirs, line...
	# Small journal files, because filling them takes long under emulation.
	printf '%s\n' "log.dirs = \"$1\"" 'journal.file.bytes = 4194304' "${@:2}" >"$settings"
}

restart_with() { # log.dirs, line...
	configure "$@"
	systemctl restart coreline
}

has_numbers() { # topic, count
	[ "$(coreline consume "$1" -e --timeout 5m | sort -n)" = "$(seq "$2")" ]
}

installation() {
	apt-get -q install ./coreline_older.deb
	property_is ActiveState active
	coreline cluster health
	coreline topic create payments -p 2 -c retention.ms=-1
	seq 100 | kcat -P -b localhost -t payments -m 300
	has_numbers payments 100
}

upgrade() {
	sed -i 's/^#message.max.bytes.*/message.max.bytes = 2000000/' "$settings"
	install_newer
	property_is ActiveState active
	has_numbers payments 100
	coreline config get broker 1 message.max.bytes | grep 2000000
	[ "$(stat -c %U:%G:%a "$settings")" = root:coreline:640 ]
	[ "$(grep -cE '^Max (locked memory +unlimited|open files +1048576)' "/proc/$(property MainPID)/limits")" = 2 ]
	[ "$(stat -c %G:%a /dev/cpu_dma_latency)" = coreline:660 ]
	ls /usr/share/doc/coreline/{broker/README.md,broker/docs/operate/security.md,notices.gz,rust-library.html.gz}
	curl --fail --silent --show-error localhost:9644/ready
}

watcher_says() { # pattern
	curl --fail --silent localhost:9646/metrics | grep -E -- "$1"
}

# As in watch.md, with a file of client settings that only root can read.
watcher() {
	install -m 600 /dev/stdin /etc/coreline/watch.properties <<<'linger.ms=100'
	printf '%s\n' '[Service]' LoadCredential=client:/etc/coreline/watch.properties |
		install -D -m 644 /dev/stdin /etc/systemd/system/coreline-watch.service.d/override.conf
	printf '%s\n' 'OBJECTIVE="p50(e2e) < 30s"' 'OPTIONS="--rate 2 -F /run/credentials/coreline-watch.service/client"' >>/etc/default/coreline-watch
	systemctl enable --now coreline-watch
	await watcher_says '^coreline_watch_records_total.state="received". [1-9]'
	journalctl --unit coreline-watch --no-pager | grep 'through 1 of 1 nodes'
	systemctl disable --now coreline-watch
	rm /etc/coreline/watch.properties
	[ "$(systemctl show --value --property Result coreline-watch)" = success ]
}

standby_has() { # count
	[ "$(coreline consume payments -e -b localhost:9192 --timeout 5m | wc -l)" = "$1" ]
}

# As in standby.md, with a second cluster on this host.
standby() {
	local other=(--data-dir /var/tmp/standby --listen localhost:9192 --admin-listen localhost:9744 --console-listen off --set journal.file.bytes=4194304)
	systemd-run --unit other-site --service-type notify --property TimeoutStartSec=300 coreline serve "${other[@]}"
	install -m 600 /dev/stdin /etc/coreline/east.properties <<<'request.timeout.ms=60000'
	printf '%s\n' '[Service]' LoadCredential=east:/etc/coreline/east.properties |
		install -D -m 644 /dev/stdin /etc/systemd/system/coreline-standby.service.d/override.conf
	printf '%s\n' FROM=localhost:9092 BROKERS=localhost:9192 'OPTIONS="--from-config /run/credentials/coreline-standby.service/east"' >>/etc/default/coreline-standby
	systemctl enable --now coreline-standby
	await standby_has 100
	await coreline standby status -b localhost:9192
	systemctl kill --signal KILL coreline-standby
	coreline topic create later
	await coreline topic describe later -b localhost:9192
	systemctl disable --now coreline-standby
	[ "$(systemctl show --value --property Result coreline-standby)" = success ]
	systemctl stop other-site
	coreline topic delete later
	rm -r /etc/coreline/east.properties /var/tmp/standby
}

reload() {
	configure /var/lib/coreline 'message.max.bytes = 3000000'
	systemctl reload coreline
	await has_logged 'message.max.bytes: [0-9]+ -> 3000000'
	# The other new line waits for a restart, and that is a warning.
	has_logged 'journal.file.bytes.* needs a restart' --priority warning..warning

	configure /var/lib/coreline 'message.max.bites = 1'
	fails systemctl reload coreline
	has_logged message.max.bites --priority err

	install -D -m 644 /dev/stdin /home/operator/token <<<"$(openssl rand -hex 32)"
	configure /var/lib/coreline 'admin.token.file = "/home/operator/token"'
	fails systemctl reload coreline
	has_logged 'admin.token.file.*ProtectHome='
	property_is ActiveState active
	coreline config get broker 1 message.max.bytes | grep 3000000
}

# systemd does not repeat a start that ends with 2.
is_refused() { # pattern, log.dirs, line...
	configure "${@:2}"
	fails systemctl restart coreline
	property_is ActiveState failed
	property_is ExecMainStatus 2
	has_logged "$1" --priority err
}

refused_starts() {
	install -d -o coreline -g coreline /var/tmp/coreline /srv/coreline
	is_refused PrivateTmp= /var/tmp/coreline
	is_refused ReadWritePaths= /srv/coreline
	is_refused 'audit.log.path.*ReadWritePaths=' /var/lib/coreline 'audit.log.path = "/var/log/audit.log"'
	configure /var/lib/coreline
	fails timeout 300 coreline serve --config "$settings"
	[ -z "$(find /var/lib/coreline ! -user coreline)" ]
}

# The end of the service must not take the shared memory with it, in which acknowledged records wait.
kill_9() {
	restart_with /var/lib/coreline 'journal.memory.dir = "/dev/shm"'
	coreline topic create quick -c durability.class=replicated
	seq 1000 | coreline produce quick
	systemctl kill --signal KILL coreline
	await property_is NRestarts 1
	systemctl start coreline
	has_logged 'not clean'
	fails has_logged 'shared memory of the previous run is gone'
	has_numbers quick 1000
	has_numbers payments 100
}

removal() {
	apt-get -q remove coreline
	fails pgrep -x coreline
	[ ! -e /usr/bin/coreline ]
	apt-get -q install ./newer.deb
	property_is ActiveState active
	has_numbers payments 100
}

# Unmounts a disk, and overwrites the magic number of its file system.
break_disk() { # b or c
	umount "/mnt/$1"
	printf '\0\0' | dd of="/dev/vd$1" bs=1 seek=1080 conv=fsync
}

mend_disk() { # b or c
	printf '\x53\xef' | dd of="/dev/vd$1" bs=1 seek=1080 conv=fsync
	systemctl start "mnt-$1.mount"
}

tier_is() { # condition of jq
	coreline tier status --json | jq --exit-status "$1"
}

starts_without_disks() {
	systemctl stop coreline
	break_disk b
	break_disk c
	systemctl start coreline
	coreline cluster health | grep /mnt/b/coreline
	has_numbers payments 100
	await tier_is '.nodes[0].outage != null'
	# A store that is mounted later is writable, without a restart.
	mend_disk c
	await tier_is '.nodes[0].outage == null'
	mend_disk b
}

missing_disks() {
	systemctl start mnt-{b,c}.mount
	install -d -o coreline -g coreline /mnt/b/coreline /mnt/c/tier
	local tier=('remote.log.storage.system.enable = true' 'remote.log.storage.url = "/mnt/c/tier"' 'remote.log.storage.lease.ms = 4000')
	restart_with /var/lib/coreline "${tier[@]}"
	coreline topic create archive -c remote.storage.enable=true
	await has_logged 'tiered storage: .*ReadWritePaths='

	# A drop-in that requires both, which coreline-mounts must relax.
	configure /var/lib/coreline,/mnt/b/coreline "${tier[@]}"
	drop_in '[Unit]' 'RequiresMountsFor=/mnt/b/coreline /mnt/c' '[Service]' ReadWritePaths=/mnt/{b/coreline,c/tier}
	systemctl restart coreline
	await test -s /mnt/c/tier/coreline-tier
	starts_without_disks

	# The drop-in that the manual gives.
	drop_in '[Unit]' {Wants,After}=mnt-{b,c}.mount '[Service]' ReadWritePaths=-/mnt/{b/coreline,c/tier}
	starts_without_disks
}

# An empty node of a cluster whose other nodes are absent, on a tuned host, whose tier's file system is required and cannot be mounted.
before_the_boot() {
	systemctl stop coreline
	find /var/lib/coreline -mindepth 1 -delete
	configure /var/lib/coreline 'listeners = "PLAINTEXT://n1.example.com:9092"' 'cluster.join = "n1.example.com,n2.example.com,n3.example.com"' \
		'remote.log.storage.system.enable = true' 'remote.log.storage.url = "/mnt/c/tier"'
	drop_in '[Unit]' RequiresMountsFor=/mnt/c/tier '[Service]' ReadWritePaths=/mnt/c/tier
	break_disk c
	coreline-tune persist --profile production-latency --out /
}

waits_for_nodes() {
	property_is ActiveState activating && [ -n "$(property StatusText)" ]
}

after_the_boot() {
	await waits_for_nodes
	await systemctl is-active multi-user.target
	systemctl is-active coreline-tune
	[ "$(sysctl -n vm.swappiness)" = 1 ]
	coreline-tune plan --profile production-latency | grep 'nothing to write'
	fails has_logged 'host: .*container'
}

upgrade_without_other_nodes() {
	install_newer
	await waits_for_nodes
	# The end of the service's life: even a purge leaves the data directory as it is.
	touch /var/lib/coreline/kept
	apt-get -q purge coreline
	fails pgrep -x coreline
	[ ! -e /etc/coreline ]
	[ -e /var/lib/coreline/kept ]
}
