"""The instructions of Produce and Fetch under callgrind, beside their budgets."""
