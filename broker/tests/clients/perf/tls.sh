#!/bin/bash
# CPU time per GB of Coreline and Apache Kafka with TLS and without, under Kafka's own producer and consumer, with one cipher in one run.
#
#   KAFKA_LIBS=DIR broker/tests/clients/perf/tls.sh target/release/coreline [MEGABYTES] [FIRST_PORT]
#
# Each broker first takes and serves the same load unmeasured, Kafka for SECONDS_WARM (90), so that Java's compiler has done its work.
# The first reader gets Coreline's records from the disk and Kafka's from the page cache; the second gets both from the page cache.
set -euo pipefail
coreline=$(realpath "$1") megabytes=${2:-1000} plain=${3:-29092}
tls=$((plain + 1)) controller=$((plain + 2)) server=
work=$(mktemp -d)
stop() { [ -z "$server" ] || { kill "$server"; wait "$server" || true; server=; }; }
trap '[ $? = 0 ] || tail -n 20 ./*.log; stop; rm -rf "$work"' EXIT
cd "$work"

openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1 2>/dev/null
(umask 077 && cat key.pem ca.pem >server.pem)
printf '%s\n' security.protocol=SSL ssl.truststore.type=PEM ssl.truststore.location=ca.pem >"$tls.properties"
echo security.protocol=PLAINTEXT >"$plain.properties"
cat >server.properties <<END
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:$controller
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT
listeners=PLAINTEXT://127.0.0.1:$plain,SSL://127.0.0.1:$tls,CONTROLLER://127.0.0.1:$controller
log.dirs=data
num.partitions=4
log.segment.delete.delay.ms=1000
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
ssl.keystore.type=PEM
ssl.keystore.location=server.pem
ssl.cipher.suites=TLS_AES_128_GCM_SHA256
END

tool() { java -cp "$KAFKA_LIBS/*" "$@"; }
produce() {
  tool org.apache.kafka.tools.ProducerPerformance --bootstrap-server "127.0.0.1:$1" --command-config "$1.properties" --topic "t$1" \
    --num-records $((megabytes * 1000)) --record-size 1000 --throughput -1 --command-property acks=1 batch.size=262144 linger.ms=5
}
consume() {
  tool org.apache.kafka.tools.ConsumerPerformance --bootstrap-server "127.0.0.1:$1" --command-config "$1.properties" --topic "t$1" \
    --num-records $((megabytes * 1000)) --timeout 60000
}
again() { consume "$1"; }
ticks() { awk '{ print $14 + $15 }' "/proc/$server/stat"; }
measure() {
  local before
  before=$(ticks)
  "$2" "$3" >tool.log 2>&1
  awk -v ticks=$(($(ticks) - before)) -v hz="$(getconf CLK_TCK)" -v mb="$megabytes" -v what="$1 $2 $4" \
    'BEGIN { s = ticks / hz / mb * 1000; printf "%-28s %6.2f CPU-s/GB  %5.2f GB/s per core\n", what, s, 1 / s }'
}

for broker in coreline kafka; do
  rm -rf data
  if [ $broker = kafka ]; then
    tool kafka.tools.StorageTool format -t 7HrZhZ2pQjS0lbcSgkBQ3w -c server.properties >server.log 2>&1
    java -Xmx1g -Xms1g -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -cp "$KAFKA_LIBS/*" kafka.Kafka server.properties >server.log 2>&1 &
  else
    "$coreline" serve --config server.properties --admin-listen 127.0.0.1:0 --set log.durability.class=replicated >server.log 2>&1 &
  fi
  server=$!
  until "$coreline" topic list -b "127.0.0.1:$plain" >/dev/null 2>&1; do kill -0 "$server"; sleep 0.5; done
  warm=$((SECONDS + $([ $broker = kafka ] && echo "${SECONDS_WARM:-90}" || echo 1)))
  while [ $SECONDS -lt $warm ]; do
    for port in "$tls" "$plain"; do
      produce "$port" >tool.log 2>&1
      consume "$port" >tool.log 2>&1
      "$coreline" topic delete "t$port" -b "127.0.0.1:$plain" >tool.log 2>&1
    done
  done
  sleep 3 && sync
  for step in produce consume again; do
    measure $broker $step "$tls" TLS
    measure $broker $step "$plain" plain
  done
  stop
done
