# shellcheck shell=bash
# The emulated machines of trial.sh: their Debian, their disks, their power, and the way to run a script in one.
#
# A machine has a name from n1 to n3, one CPU, and two empty disks for /mnt/b and /mnt/c. The machines reach each other through a hub in
# n1's emulator, and nothing else. The caller sets `here`, `work` and `logs`.
# shellcheck disable=SC2154

# The longest silence of a machine, in seconds. It only ends a hang, and is above the limit in agent.sh.
SILENCE_MAX=1500
DEBIAN_PACKAGES=(linux-image-cloud-amd64 systemd systemd-sysv udev dbus kmod e2fsprogs adduser procps ca-certificates openssl curl jq kcat logrotate)

declare -A emulator=() to_machine=() from_machine=()

# Installs Debian in a folder, unless an earlier run has.
install_debian() { # folder
	[ ! -e "$1/.installed" ] || return 0
	# The namespaces end with it, so no mount or daemon stays behind.
	unshare --mount --pid --fork debootstrap --variant=minbase --include="$(IFS=, && echo "${DEBIAN_PACKAGES[*]}")" "${SUITE:-bookworm}" "$1" \
		${MIRROR:+"$MIRROR"} >"$logs/debootstrap.log" 2>&1 || { tail "$logs/debootstrap.log" >&2; return 1; }
	find "$1/var/cache/apt" "$1/var/lib/apt/lists" -type f -delete
	truncate --size 0 "$1"/etc/{apt/sources.list,resolv.conf,machine-id}
	touch "$1/.installed"
}

# Makes the system disk that each machine gets a copy of.
make_image() { # Debian's folder, folder with the files for /root
	local root=$work/root n
	cp -a "$1" "$root"
	cp -a "$2/." "$root/root"
	cp -L "$root"/{vmlinuz,initrd.img} "$work"
	rm "$root/etc/hostname"
	echo '127.0.0.1 localhost' >"$root/etc/hosts"
	for n in 1 2 3; do
		echo "192.0.2.$n n$n.example.com n$n" >>"$root/etc/hosts"
		printf '%s\n' '[Match]' "MACAddress=52:54:00:00:00:0$n" '[Network]' "Address=192.0.2.$n/24" LinkLocalAddressing=no IPv6AcceptRA=no \
			>"$root/etc/systemd/network/n$n.network"
	done
	for n in b c; do echo "/dev/vd$n /mnt/$n ext4 nofail,x-systemd.device-timeout=$SILENCE_MAX"; done >"$root/etc/fstab"
	printf '%s\n' 'APT::Get::Assume-Yes "true";' 'Dpkg::Use-Pty "false";' >"$root/etc/apt/apt.conf.d/trial"
	install "$here/trial/agent.sh" "$root/usr/local/sbin/trial-agent"
	printf '%s\n' '[Service]' User=root ExecStart=/usr/local/sbin/trial-agent '[Install]' WantedBy=multi-user.target \
		>"$root/etc/systemd/system/trial-agent.service"
	chroot "$root" systemctl --quiet --root=/ enable trial-agent systemd-networkd
	mke2fs -q -t ext4 -d "$root" "$work/image" 6G >/dev/null
	rm -rf --one-file-system "$root"
}

# Gives a machine the disks of a host that was just installed.
new_disks() { # machine
	cp --sparse=always "$work/image" "$work/$1.a"
	rm -f "$work/$1".[bc]
	for disk in b c; do mke2fs -q -t ext4 "$work/$1.$disk" 4G >/dev/null; done
}

# Starts a machine, n1 before the others. The first script for it waits for the boot.
power_on() { # machine
	local options=() name input output
	for name in a b c; do options+=(-drive "if=virtio,format=raw,cache=unsafe,file=$work/$1.$name"); done
	if [ "$1" = n1 ]; then
		options+=(-netdev 'hubport,id=card,hubid=0')
		for name in n2 n3; do
			options+=(-netdev "stream,id=$name,server=on,addr.type=unix,addr.path=$work/$name.cable" -netdev "hubport,id=to-$name,hubid=0,netdev=$name")
		done
	else
		timeout "$SILENCE_MAX" sh -c "until [ -S '$work/$1.cable' ]; do sleep 0.1; done"
		options+=(-netdev "stream,id=card,server=off,addr.type=unix,addr.path=$work/$1.cable")
	fi
	# On a busy host the kernel's test of its timer fails, which can end the boot.
	local kernel=(root=/dev/vda rw console=ttyS0 quiet panic=-1 no_timer_check "systemd.hostname=$1")
	# An emulator translates a library again for each address that it is loaded at. The other words also save only time.
	kernel+=(norandmaps mitigations=off init_on_alloc=0 systemd.mask={getty,timers}.target)
	mkfifo "$work/$1".{in,out}
	qemu-system-x86_64 -accel "${ACCEL:-kvm}" -accel tcg -cpu Westmere -m 2G -nodefaults -no-reboot -display none "${options[@]}" \
		-device "virtio-net-pci,netdev=card,romfile=,mac=52:54:00:00:00:0${1#n}" -device virtio-rng-pci -serial "file:$logs/$1.console" \
		-chardev stdio,id=agent,signal=off -device virtio-serial -device virtserialport,chardev=agent,name=trial \
		-kernel "$work/vmlinuz" -initrd "$work/initrd.img" -append "${kernel[*]}" <"$work/$1.in" >"$work/$1.out" 2>"$logs/$1.emulator" &
	emulator[$1]=$!
	exec {input}>"$work/$1.in" {output}<"$work/$1.out"
	to_machine[$1]=$input from_machine[$1]=$output
}

# Ends machines at once.
power_off() { # machine...
	local name
	for name in "$@"; do
		{ kill -KILL "${emulator[$name]}" && wait "${emulator[$name]}"; } 2>/dev/null || true
		unset "emulator[$name]"
		rm -f "$work/$name".{in,out}
	done
	[ ${#emulator[@]} -gt 0 ] || rm -f "$work"/*.cable
}

# Shuts a machine down, and starts it again.
reboot_machine() { # machine
	# The agent may be stopped before it answers. The emulator's output ends with the machine.
	on "$1" 'systemctl poweroff' || true
	timeout "$SILENCE_MAX" cat <&"${from_machine[$1]}" || return
	power_off "$1"
	power_on "$1"
}

# Runs commands as root in /root, with the functions of the cases, until one fails. Prints them and their output, and ends as they do.
on() ( # machine, commands
	{ cat "$here"/trial/{service,one-host,cluster}.sh && printf '%s\n' 'set -eux' "$2"; } | { base64 --wrap 0 && echo; } >&"${to_machine[$1]}"
	while IFS= read -r -t "$SILENCE_MAX" -u "${from_machine[$1]}" line; do
		[[ $line != 'trial-agent: exit '* ]] || exit "${line##* }"
		printf '%s\n' "$line"
	done
	echo "$1 has ended or hangs: see $logs/$1.console and $logs/$1.emulator"
	exit 1
)
