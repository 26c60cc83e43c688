"""The goals of the schema registry and the HTTP port that are figures."""
