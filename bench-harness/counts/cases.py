"""The cases and their budgets. Pure."""

from dataclasses import dataclass

CLASSES = ("replicated", "durable")


@dataclass(frozen=True)
class Case:
    """What one round is. The producer is idempotent, with acks=all and values of 100 bytes."""

    meaning: str
    # Most instructions of a round, in the order of CLASSES: its count and a tenth.
    budgets: tuple[int, int]
    partitions: int = 1
    # The first so many partitions get a batch.
    written: int = 1
    records: int = 1
    consumers: int = 0
    has_session: bool = False
    is_newest: bool = False
    shards: int = 1
    nodes: int = 1
    is_secured: bool = False


CASES = {
    "single": Case("one record", (11_200, 22_300)),
    "wide": Case(
        "one record to each of 32 partitions", (161_200, 172_900), partitions=32, written=32
    ),
    "full": Case("a batch of 16 KiB", (47_900, 86_000), records=145),
    "read": Case("one record, to a waiting consumer", (21_600, 36_000), consumers=1),
    "fan-out": Case("the same to ten consumers", (114_500, 132_000), consumers=10),
    "read-100": Case(
        "to a consumer of 100 partitions, without a session",
        (85_800, 100_300),
        partitions=100,
        consumers=1,
    ),
    "session-1000": Case(
        "to a consumer of 1,000 partitions, with a session",
        (24_900, 39_300),
        partitions=1000,
        consumers=1,
        has_session=True,
    ),
    "newest": Case(
        "`read` with Produce 13, and Fetch 18 in a session",
        (23_600, 38_100),
        consumers=1,
        has_session=True,
        is_newest=True,
    ),
    # With only one partition, the connection would move to its shard.
    "other-shard": Case(
        "one record to each of two partitions on two shards",
        (26_200, 51_100),
        partitions=2,
        written=2,
        shards=2,
    ),
    "replicas": Case("`single` on three nodes, all counted", (62_400, 94_100), nodes=3),
    "secured": Case("`read` with TLS and ACLs", (32_700, 47_200), consumers=1, is_secured=True),
}
