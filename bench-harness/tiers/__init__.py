"""Tiered storage beside Apache Kafka with `LocalTieredStorage`. Both stores are directories."""
