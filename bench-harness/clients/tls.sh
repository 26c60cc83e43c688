#!/bin/bash
# CPU time per GB of Coreline and Apache Kafka under Kafka's own producer and consumer, with one cipher, in alternating blocks of one run.
#
#   KAFKA_LIBS=DIR bench-harness/clients/tls.sh target/release/coreline [MEGABYTES]
#
# It takes about ten minutes. ROUNDS (3) are the blocks of each kind, PROTOCOLS (SSL) may be "SSL PLAINTEXT".
# BROKER_CPUS (0) and CLIENT_CPUS (1) are lists for taskset; Coreline has a shard on each of its CPUs.
# Records of 1,000 bytes go to PARTITIONS (8) in batches of BATCH (65536) bytes.
# Each broker first takes and serves the same load unmeasured, Kafka for SECONDS_WARM (90), so that Java's compiler has done its work.
# Kafka's records are read from the page cache. Coreline's come from the disk, except in the second read without TLS.
# Only the broker's process counts: that includes Coreline's writes to the disk, and not the kernel's write-back for Kafka.
exec "$(dirname "$(readlink -f "$0")")/../rig/run" clients.tls "$@"
