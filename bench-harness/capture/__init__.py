"""The trial of `coreline-bench capture`: its agreement with stock clients, and its limits."""
