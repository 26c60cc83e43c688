"""What each feature costs on a small input, and on one that is ten times as large."""
