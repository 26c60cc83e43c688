#!/bin/bash
# CPU time per GB of Coreline and Apache Kafka under Kafka's own producer and consumer, with one cipher, in alternating blocks of one run.
#
#   KAFKA_LIBS=DIR bench-harness/clients/tls.sh target/release/coreline [MEGABYTES] [FIRST_PORT]
#
# It takes about ten minutes. ROUNDS (3) are the blocks of each kind, PROTOCOLS (SSL) may be "SSL PLAINTEXT".
# BROKER_CPUS (0) and CLIENT_CPUS (1) are lists for taskset; Coreline has a shard on each of its CPUs.
# Records of 1,000 bytes go to PARTITIONS (8) in batches of BATCH (65536) bytes.
# Each broker first takes and serves the same load unmeasured, Kafka for SECONDS_WARM (90), so that Java's compiler has done its work.
# Kafka's records are read from the page cache. Coreline's come from the disk, except in the second read without TLS.
# Only the broker's process counts: that includes Coreline's writes to the disk, and not the kernel's write-back for Kafka.
set -euo pipefail
coreline=$(realpath "$1") megabytes=${2:-1000} first=${3:-29092} protocols=${PROTOCOLS:-SSL}
declare -A server base=([coreline]=$first [kafka]=$((first + 3))) above=([PLAINTEXT]=0 [SSL]=1)
work=$(mktemp -d)
trap '[ $? = 0 ] || tail -n 20 ./*.log; kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
cd "$work"

openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1 2>/dev/null
(umask 077 && cat key.pem ca.pem >server.pem)
printf '%s\n' security.protocol=SSL ssl.truststore.type=PEM ssl.truststore.location=ca.pem >SSL.properties
echo security.protocol=PLAINTEXT >PLAINTEXT.properties

tool() { taskset -c "${CLIENT_CPUS:-1}" java -cp "$KAFKA_LIBS/*" "$@"; }
start() {
  local plain=${base[$1]}
  local tls=$((plain + 1)) controller=$((plain + 2)) confined=(taskset -c "${BROKER_CPUS:-0}")
  cat >"$1.properties" <<END
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:$controller
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT
listeners=PLAINTEXT://127.0.0.1:$plain,SSL://127.0.0.1:$tls,CONTROLLER://127.0.0.1:$controller
log.dirs=$1
num.partitions=${PARTITIONS:-8}
log.segment.delete.delay.ms=1000
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
ssl.keystore.type=PEM
ssl.keystore.location=server.pem
ssl.cipher.suites=TLS_AES_128_GCM_SHA256
END
  if [ "$1" = kafka ]; then
    tool kafka.tools.StorageTool format -t 7HrZhZ2pQjS0lbcSgkBQ3w -c kafka.properties >kafka.log 2>&1
    "${confined[@]}" java -Xmx1g -Xms1g -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -cp "$KAFKA_LIBS/*" kafka.Kafka kafka.properties >kafka.log 2>&1 &
  else
    "${confined[@]}" "$coreline" serve --config coreline.properties --admin-listen 127.0.0.1:0 \
      --set log.durability.class=replicated >coreline.log 2>&1 &
  fi
  server[$1]=$!
  until "$coreline" topic list -b "127.0.0.1:$plain" >/dev/null 2>&1; do kill -0 "${server[$1]}"; sleep 0.5; done
}

# These use $broker, $protocol and $topic.
perf() {
  tool "org.apache.kafka.tools.$1Performance" --bootstrap-server "127.0.0.1:$((base[$broker] + above[$protocol]))" \
    --command-config "$protocol.properties" --topic "$topic" --num-records $((megabytes * 1000)) "${@:2}" >"$1.log" 2>&1
}
produce() { perf Producer --record-size 1000 --throughput -1 --command-property acks=1 "batch.size=${BATCH:-65536}" linger.ms=5; }
consume() { perf Consumer --timeout 60000 && ! grep -q WARNING Consumer.log; }
both() { consume & produce; wait $!; }
admin() { "$coreline" topic "$@" "$topic" -b "127.0.0.1:${base[$broker]}" >admin.log 2>&1; }
ticks() { awk '{ print $14 + $15 }' "/proc/${server[$broker]}/stat"; }
measure() {
  local before
  before=$(ticks)
  "$1"
  echo "$protocol, $2|$broker|$(($(ticks) - before))" >>"$blocks"
}
round() {
  topic=apart-$((++topics))
  admin create
  measure produce produce
  measure consume "first read"
  measure consume "second read"
  admin delete
  topic=together-$topics
  admin create
  measure both "produce, and a consumer that keeps up"
  admin delete
  sleep 2 && sync
}

topics=0 blocks=/dev/null
for broker in coreline kafka; do
  start $broker
  warm=$((SECONDS + $([ $broker = kafka ] && echo "${SECONDS_WARM:-90}" || echo 1)))
  while [ $SECONDS -lt $warm ]; do
    for protocol in $protocols; do round; done
  done
done
blocks=blocks order="kafka coreline"
for _ in $(seq "${ROUNDS:-3}"); do
  for protocol in $protocols; do
    for broker in $order; do round; done
  done
  order="${order#* } ${order% *}"
done

echo "| CPU seconds per GB, and of each block | Coreline | Kafka | ratio |"
echo "|---|--:|--:|--:|"
awk -F '|' -v hz="$(getconf CLK_TCK)" -v mb="$megabytes" '
  function mean(key) { return sum[key] / count[key] }
  function cell(key) { return sprintf("%.2f (%s)", mean(key), substr(each[key], 2)) }
  !($1 in seen) { seen[$1]; row[++rows] = $1 }
  { s = $3 / hz / mb * 1000; sum[$1 $2] += s; count[$1 $2]++; each[$1 $2] = each[$1 $2] sprintf(" %.2f", s) }
  END {
    for (n = 1; n <= rows; n++) {
      ours = row[n] "coreline"; theirs = row[n] "kafka"
      printf "| %s | %s | %s | %.2f |\n", row[n], cell(ours), cell(theirs), mean(ours) / mean(theirs)
    }
  }' blocks
