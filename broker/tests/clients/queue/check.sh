#!/usr/bin/env bash
# Lints the share consumers. The soak's check has installed the tools for Python, and the tests have fetched the jars.
set -euo pipefail
cd "$(dirname "$0")"
target=$PWD/../../../../target rules=../../../examples/pyproject.toml
"$target/soak-tools/bin/ruff" check --no-cache --config "$rules" .
"$target/soak-tools/bin/ruff" format --no-cache --config "$rules" --check .
"$target/soak-tools/bin/mypy" --strict --cache-dir "$target/soak-tools/cache" --config-file "$rules" .
test -z "$(gofmt -l .)"
go vet -mod=readonly .
javac -Xlint:all -Werror -d "$target/queue-classes" -cp "$target/interop-clients/start-java/target/clients/kafka-clients-4.4.0.jar" Worker.java
