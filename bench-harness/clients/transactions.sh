#!/usr/bin/env bash
# Transactions with Coreline and Apache Kafka in one run of about five minutes, on the loopback interface.
#
#   transactions.sh target/release/coreline [--rounds N] [--streams-rounds N] [--seconds S] [--warm-seconds S] [--records N] [--shards N]
#
# One producer commits one record of 100 bytes after the other, with librdkafka (the first protocol, TV1) and Java (TV1 and TV2):
# transactions per second, and the time from begin to the answered commit. Streams counts records by key with at_least_once and
# exactly_once_v2, each with its default commit interval: the throughput that it keeps. All of it first runs unmeasured.
#
# Needs JDK 17+, mvn and python3 with venv. It uses the clients that the tests have fetched into target/interop-clients, or fetches them.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
target=${CARGO_TARGET_DIR:-$here/../../target} tests=$here/../../broker/tests/clients
libs=$target/interop-clients/java-tools/target/libs venv=$target/interop-clients/start-python/venv
mkdir -p "$target/interop-clients"
[ -d "$libs" ] || mvn -q -B -f "$tests/java-tools/pom.xml" dependency:copy-dependencies "-DoutputDirectory=$(readlink -m "$libs")"
if ! "$venv/bin/python" -c 'import confluent_kafka' 2>/dev/null; then
  python3 -m venv "$venv"
  "$venv/bin/pip" install -q --only-binary :all: --require-hashes -r "$tests/start-python/requirements.txt"
fi
PYTHONPATH=$here/.. exec "$venv/bin/python" -B "$here/transactions.py" "$libs" --work "$target" "$@"
