#!/bin/bash
# A service in each emulated machine: runs each script that comes as a line of Base64 from `on` in machines.sh, and answers with its output
# and exit code. A script may take 20 minutes.
port=/dev/virtio-ports/trial
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
cd /root || exit
until [ -c $port ]; do sleep 1; done
exec <>$port >&0 2>&0
while read -r line; do
	base64 --decode <<<"$line" >/run/trial-script
	timeout 1200 bash /run/trial-script </dev/null
	printf '\ntrial-agent: exit %d\n' $?
done
