"""Tries the package's alerts and dashboard on a real Prometheus."""
