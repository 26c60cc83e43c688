"""The latency objective and the balancer on three nodes, beside Apache Kafka."""
