"""What the comparisons beside this folder share: servers, hosts, devices, load and report."""
