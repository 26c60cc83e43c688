#!/bin/bash
# Records kafka-4.4-matrix.txt from an Apache Kafka on the loopback address. KAFKA_LIBS is the folder of its jars; PORT and the two ports
# after it must be free.
set -euo pipefail
port=${PORT:-29192}
work=$(mktemp -d)
java=(java -Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$KAFKA_LIBS/*")
login='org.apache.kafka.common.security.plain.PlainLoginModule required username="kafka" password="kafka" user_kafka="kafka";'
cat >"$work/server.properties" <<END
process.roles=broker,controller
node.id=1
log.dirs=$work/data
listeners=PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$((port + 1)),INNER://127.0.0.1:$((port + 2))
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT,INNER:SASL_PLAINTEXT
controller.quorum.voters=1@127.0.0.1:$((port + 1))
controller.listener.names=CONTROLLER
inter.broker.listener.name=INNER
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.controller.protocol=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.controller.plain.sasl.jaas.config=$login
listener.name.inner.plain.sasl.jaas.config=$login
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:kafka
offsets.topic.num.partitions=2
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=2
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.consumer.assignment.interval.ms=0
group.share.assignment.interval.ms=0
group.streams.initial.rebalance.delay.ms=0
share.coordinator.state.topic.num.partitions=2
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
END
printf 'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=%s\n' "$login" >"$work/client.properties"
"${java[@]}" kafka.tools.StorageTool format -t MkU3OEVBNTcwNTJENDM2Qg -c "$work/server.properties"
"${java[@]}" kafka.Kafka "$work/server.properties" >"$work/log" 2>&1 &
kafka=$!
trap 'kill -9 $kafka; wait $kafka 2>/dev/null || true; rm -r "$work"' EXIT
until (: </dev/tcp/127.0.0.1/$((port + 2))) 2>/dev/null; do kill -0 $kafka && sleep 1; done
"${java[@]}" org.apache.kafka.tools.AclCommand --bootstrap-server "127.0.0.1:$((port + 2))" --command-config "$work/client.properties" \
    --add --allow-principal User:ANONYMOUS --allow-host 127.0.0.1 --operation All --cluster --topic '*' --group '*' --transactional-id '*' >/dev/null
CORELINE_MATRIX_TARGET=127.0.0.1:$port cargo test --workspace --test node authorized_as_by_kafka
