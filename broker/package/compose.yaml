# One cluster of three nodes, for development. Build the image (Containerfile), then in this folder: podman-compose up -d
#
# Clients on the host use 127.0.0.1:19092, clients in this network node1:9092. The console is http://127.0.0.1:19645.
# Nothing asks for a login, so the ports are published on loopback only.

x-node: &node
  image: localhost/coreline
  security_opt: ["seccomp=seccomp.json", "no-new-privileges"]
  cap_drop: [ALL]
  read_only: true
  restart: unless-stopped
  stop_grace_period: 60s
  healthcheck:
    test: [CMD, coreline, ready]
    interval: 10s
    start_period: 30s

x-settings: &settings
  KAFKA_CLUSTER_JOIN: node1,node2,node3
  KAFKA_LISTENERS: INTERNAL://0.0.0.0:9092,HOST://0.0.0.0:9094
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_CONSOLE_LISTEN: 0.0.0.0:9645
  KAFKA_CONSOLE_LISTENER: INTERNAL
  KAFKA_INSECURE_LISTENERS: INTERNAL,HOST,CLUSTER,ADMIN,CONSOLE
  KAFKA_SHARDS: "1"

services:
  node1:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: "1"
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://node1:9092,HOST://127.0.0.1:19092
    ports: ["127.0.0.1:19092:9094", "127.0.0.1:19644:9644", "127.0.0.1:19645:9645"]
    volumes: ["data1:/var/lib/coreline"]

  node2:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: "2"
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://node2:9092,HOST://127.0.0.1:29092
    ports: ["127.0.0.1:29092:9094", "127.0.0.1:29644:9644", "127.0.0.1:29645:9645"]
    volumes: ["data2:/var/lib/coreline"]

  node3:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: "3"
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://node3:9092,HOST://127.0.0.1:39092
    ports: ["127.0.0.1:39092:9094", "127.0.0.1:39644:9644", "127.0.0.1:39645:9645"]
    volumes: ["data3:/var/lib/coreline"]

volumes:
  data1:
  data2:
  data3:
