"""What the comparisons in `tiers/` and `schemas/` share: servers, load, command line and report."""
