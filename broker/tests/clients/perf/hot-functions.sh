#!/bin/bash
# Prints the functions in which a broker spends its time under Kafka's own producer and consumer, for the linker (broker/build.rs).
#
#   KAFKA_LIBS=DIR broker/tests/clients/perf/hot-functions.sh target/release/coreline [FIRST_PORT] >list && mv list broker/hot-functions.txt
#
# It needs perf and takes two minutes. The loads leave pauses, so that each function that is used is met while it is out of the caches.
set -euo pipefail
coreline=$(realpath "$1") plain=${2:-29092}
tls=$((plain + 1))
work=$(mktemp -d)
trap '[ $? = 0 ] || tail -n 20 ./*.log >&2; kill $(jobs -p) 2>/dev/null || true; wait; rm -rf "$work"' EXIT
cd "$work"

openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem -subj /CN=localhost -addext subjectAltName=IP:127.0.0.1 2>/dev/null
(umask 077 && cat key.pem ca.pem >server.pem)
printf '%s\n' security.protocol=SSL ssl.truststore.type=PEM ssl.truststore.location=ca.pem >"$tls.properties"
echo security.protocol=PLAINTEXT >"$plain.properties"
"$coreline" serve --data-dir data --shards 2 --admin-listen 127.0.0.1:0 --set "listeners=PLAINTEXT://127.0.0.1:$plain,SSL://127.0.0.1:$tls" \
  --set ssl.keystore.type=PEM --set ssl.keystore.location=server.pem >coreline.log 2>&1 &
server=$!
until "$coreline" topic list -b "127.0.0.1:$plain" >/dev/null 2>&1; do kill -0 $server; sleep 0.5; done
for class in durable replicated; do
  for size in small large; do
    "$coreline" topic create "$class-$size" -p 4 -c "durability.class=$class" -b "127.0.0.1:$plain" >admin.log 2>&1
  done
done

tool() { # Producer or Consumer, port, topic, records, more
  java -cp "$KAFKA_LIBS/*" "org.apache.kafka.tools.$1Performance" --bootstrap-server "127.0.0.1:$2" --command-config "$2.properties" \
    --topic "$3" --num-records "$4" "${@:5}" >"$1.log" 2>&1
}
load() { # port, topic, records, records per second, their size, properties
  tool Consumer "$1" "$2" "$3" --timeout 60000 &
  tool Producer "$1" "$2" "$3" --throughput "$4" --record-size "$5" --command-property "${@:6}"
  wait $!
}
perf record -q -F 10000 -p $server -o perf.data >perf.log 2>&1 &
profiler=$!
load "$plain" durable-small 8000 1000 100 linger.ms=0
load "$plain" replicated-small 8000 1000 100 linger.ms=0
load "$plain" durable-large 300000 -1 1000 linger.ms=5
load "$tls" replicated-large 800000 -1 1000 linger.ms=5 batch.size=262144 acks=1
tool Consumer "$tls" replicated-large 800000
tool Consumer "$plain" replicated-large 800000
kill -INT $profiler
wait $profiler || true

echo "# Written by tests/clients/perf/hot-functions.sh. A name that is missing or out of date costs only a little time."
# Without the hashes, which change with the compiler. Names that few functions share come first, so that their unused twins do not part them.
without_hashes() { sed -E 's/17h[0-9a-f]{16}E.*//; s/\.llvm\..*//; /^_R/s/Cs[0-9A-Za-z]+_/Cs*_/g'; }
nm --defined-only "$coreline" | awk '$2 ~ /^[tT]$/ { print $3 }' | without_hashes >functions
perf script -i perf.data --no-demangle -F ip,sym,dso 2>perf.log | grep -F "($coreline)" | awk '{ print $2 }' | without_hashes |
  awk 'NR == FNR { twins[$1]++; next } ++samples[$1] == 2 && $1 ~ /^_(ZN|R)/ { print (twins[$1] > 2) + (twins[$1] > 20), $1 }' functions - |
  LC_ALL=C sort | cut -d ' ' -f 2
