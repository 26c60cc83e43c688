#!/usr/bin/env bash
# Lints the share consumers in Go and Java. The tests have fetched the jars.
set -euo pipefail
cd "$(dirname "$0")"
target=$PWD/../../../../target
test -z "$(gofmt -l .)"
go vet -mod=readonly .
javac -Xlint:all -Werror -d "$target/queue-classes" -cp "$target/interop-clients/start-java/target/clients/kafka-clients-4.4.0.jar" Worker.java
