"""Reads what a captured scenario says of each stream. Pure."""

import re
import tomllib

NUMBER = r"(\d+(?:\.\d+)?)"
COMMENTS = {
    "records/s": f"Measured: {NUMBER} records/s",
    "busiest second": f"and {NUMBER} in the busiest second",
    "bytes of a record": f"Bytes per record: {NUMBER}",
    "records of a batch": f"Records per batch: {NUMBER}",
    "stored share": f"Size as stored: {NUMBER}",
    "hottest partition": f"hottest partition: {NUMBER}",
}


def measured(scenario: str) -> dict[str, dict[str, float]]:
    r"""The figures in the comments of each stream.

    >>> measured('[streams."a.b"]\n# Measured: 5 records/s, and\n# 7.5 in the busiest second.')
    {'a.b': {'records/s': 5.0, 'busiest second': 7.5}}
    """
    streams = {}
    for table in scenario.replace("\n# ", " ").split("[streams.")[1:]:
        found = {figure: re.search(words, table) for figure, words in COMMENTS.items()}
        name = table.partition("]")[0].strip('"')
        streams[name] = {figure: float(match[1]) for figure, match in found.items() if match}
    return streams


def topic_count(scenario: str) -> int:
    r"""Of all streams.

    >>> topic_count('[streams.a]\ntopic.count = 7\n[streams.b]\ntopic.partitions = 2')
    8
    """
    streams = tomllib.loads(scenario)["streams"].values()
    return sum(stream["topic"].get("count", 1) for stream in streams)
